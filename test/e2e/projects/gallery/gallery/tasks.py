from celery import Celery
from django.apps import apps

app = Celery(broker="redis://redis")


@app.task
def measure(key):
    photo = apps.get_model("gallery.Photo").objects.get(pk=key)
    photo.size = photo.file.size
    photo.save()
