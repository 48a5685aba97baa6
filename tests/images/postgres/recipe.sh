version=$(ls /usr/lib/postgresql | sort -n | tail -1)
home=/usr/lib/postgresql/$version
add_programs "$home"/bin/{postgres,initdb,psql,createdb,dropdb,pg_{ctl,dump,restore,isready}} \
    "$home"/lib/{plpgsql,dict_snowball}.so
for program in $(ls "root$home/bin"); do
    ln -s "$home/bin/$program" root/usr/local/bin
done
cp -rL --parents "/usr/share/postgresql/$version" /usr/share/zoneinfo/{UTC,Etc} root
# initdb asks this program for the collations of the system.
add_programs /usr/bin/locale

add_user postgres 999 /var/lib/postgresql
install -d -o 999 -g 999 -m 1777 root/var/lib/postgresql{,/data}
install -d -o 999 -g 999 -m 3777 root/run/postgresql

configure --config.exposedports 5432/tcp --config.stopsignal SIGINT --config.cmd postgres \
    --config.env PGDATA=/var/lib/postgresql/data --config.volume /var/lib/postgresql/data
