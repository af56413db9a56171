FROM php:8-fpm
COPY public/ /var/www/html/
RUN install -d -o www-data /uploads
