FROM essaim/demo:1
COPY index.html /www/
