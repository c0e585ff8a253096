#!/usr/bin/env bash
# A private Docker engine for the tests of Compose projects, on Debian. It needs root, and no image registry.
#
#   engine.sh start [IMAGE...]   Install and start it, and make the images. Default: all.
#   engine.sh env                Print the variables that select it: eval "$(tests/engine/engine.sh env)"
#   engine.sh stop               Remove its containers, and end it. The next start reuses its images.
#
# It installs nothing outside its folder, and adds no bridge or firewall rule to the machine's network.
# The images are stand-ins, made from the machine's own programs. The scripts in images/ give them the habits that the
# official images document, such as a temporary server during the first start.
set -euo pipefail
HERE=$(dirname "$(realpath "$0")")
FOLDER=/var/lib/chaosctl-engine  # Also in tests/services/containers/conftest.py.
PACKAGES=$FOLDER/packages
export DOCKER_HOST=unix://$FOLDER/docker.sock DOCKER_CONFIG=$FOLDER/client PATH=$PATH:$FOLDER/client

start() {
    [ -e "$FOLDER/installed" ] || install
    docker version >/dev/null 2>&1 || start_daemon
    for name in ${@:-python postgres redis mariadb rabbitmq}; do
        [ -n "$(docker images --quiet "$name")" ] || "${name}_image"
    done
}

env() {
    echo "export DOCKER_HOST=$DOCKER_HOST DOCKER_CONFIG=$DOCKER_CONFIG PATH=\$PATH:$FOLDER/client"
}

stop() {
    docker version >/dev/null 2>&1 || return 0
    docker ps --all --quiet | xargs --no-run-if-empty docker rm --force --volumes >/dev/null
    kill "$(cat "$FOLDER/pid")"
    while [ -e "$FOLDER/pid" ]; do sleep 0.1; done
    find /sys/fs/cgroup -depth -type d -name chaosctl-engine -delete 2>/dev/null || true
}

# The engine.

install() {
    mkdir -p "$FOLDER"/{downloads,bin,client/cli-plugins} "$PACKAGES"
    (cd "$FOLDER/downloads" && { download_packages || { apt-get update -qq && download_packages; }; })
    for package in "$FOLDER"/downloads/*.deb; do dpkg-deb --extract "$package" "$PACKAGES"; done
    rm -r "$FOLDER/downloads"

    local libraries=$PACKAGES/usr/lib/$(uname -m)-linux-gnu
    for name in iptables ip6tables; do
        printf '#!/bin/sh\nLD_LIBRARY_PATH=%s XTABLES_LIBDIR=%s/xtables exec %s "$@"\n' \
            "$libraries" "$libraries" "$PACKAGES/usr/sbin/$name-nft" > "$FOLDER/bin/$name"
        chmod +x "$FOLDER/bin/$name"
    done
    ln -sf "$PACKAGES/usr/bin/tini-static" "$FOLDER/bin/docker-init"
    ln -sf "$PACKAGES/usr/bin/docker" "$FOLDER/client/docker"  # For a machine without a client of its own.
    docker compose version >/dev/null 2>&1 || install_compose
    touch "$FOLDER/installed"
}

download_packages() {
    apt-get download -qq docker.io containerd runc tini iptables libip4tc2 libip6tc2 libxtables12 libnfnetlink0 \
        libnetfilter-conntrack3 libnftnl11 2>/dev/null
}

install_compose() {
    if ! command -v micromamba >/dev/null; then
        echo "Debian 12 has no Compose 2. Install Docker's docker-compose-plugin, or micromamba to fetch it." >&2
        exit 1
    fi
    micromamba create --quiet --yes --prefix "$FOLDER/conda" --channel conda-forge docker-compose >/dev/null
    ln -sf "$(find "$FOLDER/conda" -name docker-compose -type f -print -quit)" "$FOLDER/client/cli-plugins/"
}

start_daemon() {
    cd /  # The engine outlives the folder of its caller.
    echo "{\"deprecated-key-path\": \"$FOLDER/key.json\"}" > "$FOLDER/daemon.json"
    # Its own /run and /opt keep its sockets off the machine. The cgroup is relative, so the caller's limits still hold.
    PATH=$FOLDER/bin:$PACKAGES/usr/sbin:$PACKAGES/usr/bin:$PATH setsid unshare --net --mount \
        sh -c 'mount -t tmpfs none /run && mount -t tmpfs none /opt && ip link set lo up && exec "$@"' - \
        dockerd --config-file "$FOLDER/daemon.json" --data-root "$FOLDER/data" --exec-root "$FOLDER/exec" \
        --pidfile "$FOLDER/pid" --host "$DOCKER_HOST" --cgroup-parent chaosctl-engine \
        > "$FOLDER/dockerd.log" 2>&1 < /dev/null &
    for _ in $(seq 600); do
        docker version >/dev/null 2>&1 && return
        sleep 0.1
    done
    tail "$FOLDER/dockerd.log" >&2
    exit 1
}

# The images.

python_image() {
    local root; root=$(new_root)
    local version; version=$(basename "$(realpath /usr/bin/python3)")
    ln -s "/usr/bin/$version" "$root/usr/local/bin/python3"
    ln -s "/usr/bin/$version" "$root/usr/local/bin/python"
    python3 -m pip install --quiet --disable-pip-version-check --python-version "${version#python}" --only-binary :all: \
        --target "$root/usr/local/lib/$version/dist-packages" 'psycopg[binary]' redis async-timeout pymysql amqp 2>/dev/null
    import_image python:3.11 "$root" "/usr/bin/$version /usr/lib/$version $(ls /usr/lib/*/lib{pthread.so.0,dl.so.2,rt.so.1,resolv.so.2})" \
        'CMD ["python3"]'
}

postgres_image() {
    local version; version=$(ls /usr/lib/postgresql | tail -1)
    import_image postgres:15 "$(new_root postgres)" "/usr/lib/postgresql/$version /usr/share/postgresql/$version /usr/share/zoneinfo/UTC" \
        "ENV PATH=/usr/lib/postgresql/$version/bin:/usr/local/bin:/usr/bin PGDATA=/var/lib/postgresql/data" \
        'VOLUME /var/lib/postgresql/data' 'EXPOSE 5432' 'ENTRYPOINT ["docker-entrypoint.sh"]' 'CMD ["postgres"]'
}

redis_image() {
    import_image redis:7 "$(new_root redis)" "/usr/bin/redis-server /usr/bin/redis-cli" \
        'VOLUME /data' 'WORKDIR /data' 'EXPOSE 6379' 'ENTRYPOINT ["docker-entrypoint.sh"]' 'CMD ["redis-server"]'
}

mariadb_image() {
    import_image mariadb:10 "$(new_root mariadb)" \
        "/usr/sbin/mariadbd /usr/share/mysql $(ls /usr/bin/{mariadb,mariadb-admin,mariadb-install-db,my_print_defaults})" \
        'VOLUME /var/lib/mysql' 'EXPOSE 3306' 'ENTRYPOINT ["docker-entrypoint.sh"]' 'CMD ["mariadbd"]'
}

rabbitmq_image() {
    [ -d /usr/lib/rabbitmq ] || return 0  # `make servers` does not install it, and its test is skipped.
    import_image rabbitmq:3 "$(new_root rabbitmq)" "/usr/lib/erlang $(realpath /usr/lib/rabbitmq/lib/*)" \
        "ENV PATH=$(realpath /usr/lib/rabbitmq/lib/*/sbin):/usr/lib/erlang/bin:/usr/local/bin:/usr/bin HOME=/var/lib/rabbitmq LANG=C.UTF-8" \
        'VOLUME /var/lib/rabbitmq' 'EXPOSE 5672' 'ENTRYPOINT ["docker-entrypoint.sh"]' 'CMD ["rabbitmq-server"]'
}

# new_root [SERVER]: Print a new folder with what every image has, and with the server's user and entrypoint.
new_root() {
    local root; root=$(mktemp -d "$FOLDER/image.XXXXXX")
    chmod 755 "$root"
    mkdir -p "$root"/{etc,tmp,usr/{bin,sbin,lib,lib64,local/bin}}
    chmod 1777 "$root/tmp"
    for name in bin sbin lib lib64; do ln -s "usr/$name" "$root/$name"; done
    printf 'root:x:0:0::/root:/bin/sh\n%s:x:999:999::/tmp:/bin/sh\n' "${1:-app}" > "$root/etc/passwd"
    printf 'root:x:0:\n%s:x:999:\n' "${1:-app}" > "$root/etc/group"
    [ $# = 0 ] || cp "$HERE/images/$1.sh" "$root/usr/local/bin/docker-entrypoint.sh"
    echo "$root"
}

# import_image TAG ROOT "FILES" INSTRUCTION...: The folder ROOT, the machine's FILES, a shell, and their libraries.
import_image() {
    local tag=$1 root=$2 files="$3 $(ls /usr/bin/{sh,bash,env,cat,cp,sed,grep,ls,mkdir,chown,chmod,sleep,setpriv,id,rm,touch,true,false,test,dirname,basename,readlink,hostname,uname,cut,expr,tr,df})"
    shift 3
    local changes=(--change 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin') libraries
    for instruction in "$@"; do changes+=(--change "$instruction"); done
    libraries=$(find -L $files -type f \( -perm -u+x -o -name '*.so*' \) ! -name 'llvmjit*' -print0 2>/dev/null |
        xargs -0 ldd 2>/dev/null | grep -oP '(=> |^\t)\K/\S+' | sort -u || true)

    tar --create --file "$root.tar" --directory "$root" .
    printf '%s\n' $files $libraries | sed -E 's,^/(bin|sbin|lib|lib64)/,/usr/\1/,; s,^/,,' | sort -u |
        tar --append --file "$root.tar" --directory / --dereference --hard-dereference --ignore-failed-read \
            --exclude=bitcode --exclude='llvmjit*' --exclude=man --exclude='config-3.*' --files-from -
    docker import "${changes[@]}" "$root.tar" "$tag" >/dev/null
    rm -r "$root" "$root.tar"
}

case ${1:-} in
    start | env | stop) "$@" ;;
    *) sed -n '2,6s/^# \?//p' "$0" >&2; exit 2 ;;
esac
