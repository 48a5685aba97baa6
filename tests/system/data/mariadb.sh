# Starts Debian's MariaDB on the directory $1, and creates the bank's database at the first start.
set -e
options="--no-defaults --datadir=$1 --innodb-log-file-size=8M --innodb-buffer-pool-size=32M"
options="$options --innodb-use-native-aio=0 --skip-name-resolve"
[ -d "$1/mysql" ] || mariadb-install-db $options --skip-test-db

cat > /tmp/init.sql <<SQL
create database if not exists bank;
create user if not exists bank;
grant all on bank.* to bank;
SQL
exec mariadbd $options --socket=/tmp/mariadb.sock --bind-address=0.0.0.0 --init-file=/tmp/init.sql
