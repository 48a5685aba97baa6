# The master process stays root, listens on port 80, and starts its workers as `nginx`.
add_programs /usr/sbin/nginx
add_user nginx 101 /nonexistent
mkdir -p root/{docker-entrypoint.d,etc/nginx/conf.d,usr/share/nginx/html,var/{lib,log}/nginx}
ln -s /dev/stdout root/var/log/nginx/access.log
ln -s /dev/stderr root/var/log/nginx/error.log
echo 'Welcome to nginx!' > root/usr/share/nginx/html/index.html

cat > root/etc/nginx/nginx.conf <<END
user nginx;
pid /var/run/nginx.pid;
error_log /var/log/nginx/error.log notice;
events {}
http {
    access_log /var/log/nginx/access.log;
    include /etc/nginx/conf.d/*.conf;
}
END
echo 'server { listen 80; root /usr/share/nginx/html; }' > root/etc/nginx/conf.d/default.conf

configure --config.exposedports 80/tcp --config.stopsignal SIGQUIT \
    --config.cmd nginx --config.cmd -g --config.cmd 'daemon off;'
