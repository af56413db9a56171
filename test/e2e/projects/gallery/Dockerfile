FROM django:3
WORKDIR /app
COPY . .
CMD ["gunicorn", "--bind", ":8000", "--threads", "16", "gallery.wsgi"]
