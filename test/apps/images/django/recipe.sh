# Python with the packages of a usual Django project. A project's Dockerfile adds its code.
tags=(django:3)
long=true
modules=(python3-{django,psycopg2,celery,redis,gunicorn})
packages=(gunicorn celery tzdata media-types $(debian apt-cache depends --recurse --important "${modules[@]}" | grep '^python3' | grep -v :))
config='"Cmd": ["python"], "Env": ['$PATH_VARIABLE', "LANG=C.UTF-8", "PYTHONUNBUFFERED=1"]'

prepare() {
  ln -s python3 usr/bin/python
  rm -r usr/share/zoneinfo/{right,posix}
  find usr/lib/python3/dist-packages/django -path '*/locale/*' -name LC_MESSAGES ! -path '*/en/*' -prune -exec rm -r {} +
  # Without byte code, each start takes several seconds. Python needs the base layer's libraries to write it.
  cp -al . ../whole
  tar -xf "$base.tar" -C ../whole --skip-old-files
  chroot ../whole /usr/bin/python3 -m compileall -q /usr/lib/python3 /usr/lib/python3.11
  cp -alf ../whole/usr/lib/python3* usr/lib/
}
