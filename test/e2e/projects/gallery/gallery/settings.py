from os import environ

SECRET_KEY = environ["SECRET_KEY"]
ALLOWED_HOSTS = [environ["DOMAIN"]]
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "gallery"]
MIDDLEWARE = ["django.middleware.common.CommonMiddleware"]
ROOT_URLCONF = "gallery.urls"
MEDIA_ROOT = "/media"
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": "db",
        "NAME": "postgres",
        "USER": "postgres",
        "PASSWORD": environ["DB_PASSWORD"],
        "CONN_MAX_AGE": 60,
    }
}
