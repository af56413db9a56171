import os

from django.http import FileResponse, HttpResponse
from django.urls import path

from . import tasks, version
from .models import Photo


def home(request):
    version.on_request()
    return HttpResponse(version.NAME)


def sync(path):
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def upload(request):
    version.on_request()
    photo = Photo.objects.create(file=request.FILES["photo"])
    # Django does not sync an upload, so a power cut could lose it after the response.
    sync(photo.file.path)
    sync(os.path.dirname(photo.file.path))
    tasks.measure.delay(photo.pk)
    return HttpResponse(str(photo.pk))


def download(request, key):
    version.on_request()
    return FileResponse(Photo.objects.get(pk=key).file.open())


urlpatterns = [path("", home), path("photos", upload), path("photos/<int:key>", download)]
