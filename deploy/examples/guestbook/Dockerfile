# The database's image has psql, and the quick start's image has a web server.
FROM postgres:15
COPY --from=essaim/demo:1 /bin/busybox /usr/local/bin/
COPY --chmod=755 guestbook.sh /www/cgi-bin/index.cgi
COPY schema.sql /
USER nobody
ENTRYPOINT []
CMD ["busybox", "httpd", "-f", "-p", "8000", "-h", "/www"]
