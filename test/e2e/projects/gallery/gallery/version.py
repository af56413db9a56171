NAME = "v0"


def on_start():
    pass


def on_request():
    pass
