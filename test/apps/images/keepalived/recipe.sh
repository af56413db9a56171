# Stands for the image of deploy/examples/floating-address.
long=true
tags=(keepalived:2)
packages=(keepalived libperl5.36 wget)
config='"Env": ['$PATH_VARIABLE']'

prepare() { :; }
