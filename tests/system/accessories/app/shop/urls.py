"""Counts the orders in PostgreSQL, and queues new ones in Redis."""
from django.db import connection
from django.http import HttpResponse
from django.urls import path
from redis import Redis


def count(request):
    with connection.cursor() as cursor:
        cursor.execute("select count(*) from orders")
        return HttpResponse(f"{cursor.fetchone()[0]} orders")


def order(request):
    Redis("redis").rpush("orders", "book")
    return HttpResponse("queued")


urlpatterns = [path("", count), path("order", order)]
