from django.http import FileResponse, HttpResponse
from django.urls import path

from . import tasks, version
from .models import Photo


def home(request):
    version.on_request()
    return HttpResponse(version.NAME)


def upload(request):
    version.on_request()
    photo = Photo.objects.create(file=request.FILES["photo"])
    tasks.measure.delay(photo.pk)
    return HttpResponse(str(photo.pk))


def download(request, key):
    version.on_request()
    return FileResponse(Photo.objects.get(pk=key).file.open())


urlpatterns = [path("", home), path("photos", upload), path("photos/<int:key>", download)]
