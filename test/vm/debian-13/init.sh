#!/bin/bash
# The first process of the virtual machine. Sets up what a normal boot provides, and runs case.sh.
export PATH=/usr/sbin:/usr/bin HOME=/root TERM=dumb
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
mount -t tmpfs -o mode=755,nosuid,nodev,noexec run /run
mkdir -p /dev/pts /dev/shm /run/lock
mount -t devpts -o ptmxmode=666 pts /dev/pts
mount -t securityfs securityfs /sys/kernel/security
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount --make-rshared /
ln -s /proc/self/fd /dev/fd
ln -sfn /run /var/run
busybox hostname vm
echo '127.0.0.1 localhost vm' >/etc/hosts
echo 'nameserver 192.0.2.1' >/etc/resolv.conf
ulimit -n 1048576

# A namespace stands for the rest of the network.
ip netns add outside
ip -batch - <<END
link set lo up
link add eth0 up type veth peer eth0 netns outside
address add 192.0.2.11/24 dev eth0
route add default via 192.0.2.1
END
ip -netns outside -batch - <<END
link set eth0 up
address add 192.0.2.1/24 dev eth0
END

# Debian loads the first profile. Ubuntu 26.04 also loads the second one, which Debian only ships.
apparmor_parser --skip-cache /etc/apparmor.d/crun /usr/share/apparmor/extra-profiles/bwrap-userns-restrict

/case.sh </dev/null 2>&1 | cat
busybox poweroff -f
