# Creates the team `hush`, with MARKER in all that it has, and the team `other` on the same machines.
# Prints NAME=VALUE for each token, and for each <NAME> in matrix.txt. `missing-X` does not exist.
set -euo pipefail
trap 'echo "line $LINENO failed" >&2' ERR
export GIT_AUTHOR_NAME=Ada GIT_AUTHOR_EMAIL=ada@example.org
export GIT_COMMITTER_NAME=Ada GIT_COMMITTER_EMAIL=ada@example.org

swell() { "$PROGRAM" "$@" >&2; }
token() { "$PROGRAM" token create "$@"; }

# Prints a part of an API response, such as `items.0.id`.
get() {
    curl -fsS --noproxy '*' -H "Authorization: Bearer $SWELL_TOKEN" "$SWELL_ADDR/v1/$1" | python3 -c '
import json, sys
value = json.load(sys.stdin)
for part in sys.argv[1].split("."):
    value = value[int(part) if part.isdigit() else part]
print(value)' "$2"
}

wait_for() {
    until [[ $(get "$1" "$2" 2>/dev/null) == $3 ]]; do
        ((SECONDS < 300))
        sleep 0.2
    done
}

# Writes a pipeline file whose service runs the shell command $1, with the setting $2 and the keys $3.
service() {
    cat <<TOML
[service.web]
command = ["/bin/sh", "-c", "$1"]
env = { SETTING = "$2" }
${3:-}

[deploy.production]
strategy = "rolling"

[deploy.staging]
strategy = "rolling"
TOML
}

# The service puts its marker together, so that the pipeline file does not contain it.
print_marker='printf MARKER; echo -OUTPUT'
serve='python3 -m http.server --bind ${address} ${port.http}'
commit=1111111111111111111111111111111111111111

# Machines, teams and people.
target=$(get targets items.0.name)
swell fleet label "$target" tier=staging
swell fleet label "$(get targets items.1.name)" tier=production
swell env create staging --select tier=staging
swell env create production --select tier=production

for team in hush other; do
    [[ $team == hush ]] && prefix= || prefix=other-
    swell team create $team --all-envs --domain $team.example --source registry.example/$team
    for role in viewer developer operator owner; do
        swell grant add $prefix$role $role --team $team
        echo "$prefix$role=$(token $prefix$role --role member)"
    done
    swell service-account create $team/ci --role developer
    echo "${prefix}service=$(token $team/ci --role service)"
done
echo "default-developer=$(token dora --role developer)"
echo "no-team=$(token nora --role member)"
echo "agent=$(token spare --role agent --address 127.0.0.1)"
echo "anonymous=none"
echo "admin=$SWELL_TOKEN"

# The team's pipeline runs in production.
swell repo create hush --team hush
swell pipeline create hush --repo hush --team hush
echo value-of-the-secret | swell secret set hush-key --pipeline hush --services --why MARKER-secret
git init --quiet --initial-branch=main hush
{
    printf '[build]\nrun = "echo MARKER-log; echo that-is-all"\n'
    printf '[package]\nrun = "echo built > $OUT/file"\n'
    service "$print_marker; echo that-is-all; exec $serve" MARKER-setting 'ports = { http = "auto" }'
} >hush/swell.toml
git -C hush add .
git -C hush commit --quiet -m MARKER-commit
git -C hush push --quiet "${SWELL_ADDR/:\/\//://git:$SWELL_TOKEN@}/git/hush" main
wait_for builds/b1 ended True
swell deploy hush --env production --why MARKER-deploy
swell run hush --env production -- /bin/sh -c "$print_marker"
swell flag set hush checkout --env production --on 10% --why MARKER-flag
swell domain add hush.example hush/production/web --no-cert
swell cert add hush.example --env production --authority https://127.0.0.1:1/directory --detach

mkdir image
tar -cf image/layer.tar -C hush swell.toml
layer=$(sha256sum <image/layer.tar | cut -c-64)
echo '{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":["sha256:'$layer'"]}}' \
    >image/config.json
echo '[{"Config":"config.json","RepoTags":["hush/base"],"Layers":["layer.tar"]}]' >image/manifest.json
tar -cf image.tar -C image manifest.json config.json layer.tar
swell image import image.tar --name hush/base --arch amd64

# Its second release fails in staging.
mkdir broken
service "seq 2000; $print_marker; exit 1" MARKER-setting >broken/swell.toml
swell artifact push hush broken --commit $commit --file broken/swell.toml
swell deploy hush --env staging --release hush@2 || true

# The other team's pipelines sort before and after it.
for name in apple zebra; do
    swell repo create $name --team other
    swell pipeline create $name --repo $name --team other
    echo value-of-the-secret | swell secret set key --pipeline $name --services
    mkdir $name
    service "exec sleep 3600" $name >$name/swell.toml
    swell artifact push $name $name --commit $commit --file $name/swell.toml
    swell deploy $name --env staging --detach
    swell domain add $name.other.example $name/staging/web --no-cert
done

# A third release waits for approval.
swell env protect production --approvals 1
swell reconfigure hush --env production --set SETTING=MARKER-changed --detach
swell hold set hush --env production --why MARKER-hold
wait_for rollouts/r3 ended True
wait_for rollouts/r4 ended True
swell env create that-is-all --select tier=none

artifact=$(get releases/hush@1 artifact)
blob=$(get rollouts/r2 failures.0.output_blob)
token_id=$(get 'tokens?holder=hush/ci' items.0.id)
cp hush/swell.toml upload
curl -fsS --noproxy '*' -H "Authorization: Bearer $SWELL_TOKEN" \
    "$SWELL_ADDR/v1/artifacts/$artifact/content" >>upload

cat <<VALUES
lists=pipelines,repositories,builds,releases,rollouts,artifacts,deployments,environments/staging/deployments,domains,secrets
target=$target
production-target=$(get targets items.1.name)
runner=$(get runners items.0.name)
server=$(get cluster/servers servers.0.name)
commit=$(git -C hush rev-parse HEAD)
file-bytes=$(wc -c <hush/swell.toml)
artifact=$artifact
blob=$blob
token=$token_id
missing-hush=gone
missing-b1=b901
missing-r1=r901
missing-r2=r902
missing-r5=r905
missing-j1=j901
missing-$token_id=t000000000000
missing-${artifact#sha256:}=$(printf %064d 1)
missing-${blob#sha256:}=$(printf %064d 2)
VALUES
