#!/bin/sh
# Runs the client's Node.js on a Linux laptop, with a copy of libatomic, because not every system has that library.
lib=${0%/*}/../lib
LD_LIBRARY_PATH=$lib${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH} exec "$lib/node" "$@"
