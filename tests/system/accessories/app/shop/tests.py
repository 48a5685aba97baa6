"""Tests that pass only against PostgreSQL."""
from django.db import connection
from django.test import TestCase


class Orders(TestCase):
    def test_order_is_counted(self):
        self.assertEqual(connection.vendor, "postgresql")
        with connection.cursor() as cursor:
            cursor.execute("insert into orders select 'book' from generate_series(1, 2)")
        self.assertContains(self.client.get("/"), "2 orders")
