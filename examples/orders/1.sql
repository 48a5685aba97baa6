create table orders (item text, price integer);
insert into orders values ('book', 12);
