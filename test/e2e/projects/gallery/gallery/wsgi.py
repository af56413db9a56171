from django.core.wsgi import get_wsgi_application

from . import version

version.on_start()
application = get_wsgi_application()
