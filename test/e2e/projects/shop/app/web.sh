trap 'sleep 0.5; exit 0' TERM
# Like most frameworks, it needs some time before it listens.
sleep 1
busybox httpd -f -p 3000 -c /etc/httpd.conf &
wait
