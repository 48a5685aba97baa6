"""The one page of the shop."""
import os

from django.http import HttpResponse
from django.urls import path


def home(request):
    return HttpResponse(f"Hello from Django, release {os.environ.get('SWELL_RELEASE')}\n")


urlpatterns = [path("", home)]
