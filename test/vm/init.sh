#!/bin/sh
# The init program of the test VM. Its root is the host's, read-only, with an overlay in memory. Kernel parameter:
# checkout=DIRECTORY
set -e
export PATH=/bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
while read -r module; do insmod "/modules/$module"; done </modules/order
checkout=$(sed 's/.*checkout=\([^ ]*\).*/\1/' /proc/cmdline)
mkdir -p /outside /memory /root
mount -t virtiofs -o ro outside /outside
mount -t tmpfs -o size=75% memory /memory
over() {
  mkdir -p "/memory/$1" "/memory/$1.work" "$3"
  mount -t overlay -o "lowerdir=$2,upperdir=/memory/$1,workdir=/memory/$1.work" "$1" "$3"
}
over root /outside /root
for directory in proc sys dev; do mount --move "/$directory" "/root/$directory"; done
# Image layers need a file system that overlayfs accepts as its upper layer.
for directory in tmp run var/lib/essaim var/lib/docker; do mkdir -p "/root/$directory" && mount -t tmpfs -o mode=755 "$directory" "/root/$directory"; done
mount -t ext4 /root/dev/vda /root/var/tmp
chmod 1777 /root/tmp /root/var/tmp
# The checkout may be inside one of these directories.
over checkout "/outside$checkout" "/root$checkout"
mkdir -p /root/run/lock /root/run/netns /root/dev/pts /root/dev/shm
mount -t devpts -o ptmxmode=666 pts /root/dev/pts
mount -t tmpfs -o mode=1777 shm /root/dev/shm
mount -t securityfs securityfs /root/sys/kernel/security
mount -t cgroup2 cgroup2 /root/sys/fs/cgroup
mkdir -p /root/lib/modules
ln -sfn "$checkout/node_modules/.cache/vm/lib/modules/$(uname -r)" "/root/lib/modules/$(uname -r)"
exec switch_root /root "$checkout/test/vm/run.sh" "$checkout"
