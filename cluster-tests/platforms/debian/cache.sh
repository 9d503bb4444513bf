# Sourced by the scripts that fetch or build parts of a guest. The results are shared by all checkouts.
. "$(dirname "$0")/../../guest/apt-proxy.sh"
export PATH=$PATH:/usr/sbin:/sbin DEBIAN_FRONTEND=noninteractive LC_ALL=C
here=$(realpath "$(dirname "$0")")
cache=${XDG_CACHE_HOME:-$HOME/.cache}/skein-tests
keyring=/usr/share/keyrings/debian-archive-keyring.gpg

# cached NAME RECIPE COMMAND...: prints the path of the folder in which COMMAND ran. It runs once for each RECIPE, and
# again when this month is over, so that guests follow Debian's updates.
cached() {
  local folder
  folder=$cache/$1-$(printf '%s\n' "$2" "$(date +%Y-%m)" | sha256sum | cut -c1-12)
  mkdir -p "$cache"
  exec 9>"$folder.lock"
  flock 9
  if [ ! -e "$folder/complete" ]; then
    echo "preparing $1 in $folder" >&2
    rm -rf --one-file-system "$folder"
    mkdir "$folder"
    set +e
    (set -e; cd "$folder"; "${@:3}") >"$folder/log" 2>&1
    [ $? = 0 ] || { tail -n 20 "$folder/log" >&2; exit 1; }
    set -e
    touch "$folder/complete"
  fi
  echo "$folder"
}

# install_missing PACKAGE...: installs tools on this machine.
install_missing() {
  mkdir -p "$cache"
  [ "$(dpkg-query --show --showformat '${Status}\n' "$@" 2>&1 | grep -c ' installed$')" != $# ] || return 0
  flock "$cache/apt.lock" sh -c 'apt-get update -qq && apt-get install -y -qq --no-install-recommends "$@"' apt "$@"
}

# Prints this machine's Debian mirror, or the default one on another distribution.
mirror() {
  apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | grep -m 1 . || echo http://deb.debian.org/debian
}

# use_suite SUITE [ARCHITECTURE]: makes apt work on that suite, in ./apt, as if nothing were installed.
use_suite() {
  install_missing debian-archive-keyring
  mkdir -p apt/lists/partial apt/archives/partial
  : >apt/status
  echo "deb [signed-by=$keyring] $(mirror) $1 main" >apt/sources.list
  cat >apt/config <<SETTINGS
Dir::Etc::SourceList "$PWD/apt/sources.list";
Dir::Etc::SourceParts "/dev/null";
Dir::State::Lists "$PWD/apt/lists";
Dir::State::status "$PWD/apt/status";
Dir::Cache "$PWD/apt";
APT::Sandbox::User "root";
APT::Architecture "${2:-amd64}";
APT::Architectures { "${2:-amd64}"; };
SETTINGS
  export APT_CONFIG=$PWD/apt/config
  apt-get update -qq
}

# unpack PACKAGE...: unpacks these packages, and any that apt has downloaded before, into ./root.
unpack() {
  (cd apt/archives && apt-get download -qq "$@")
  for package in apt/archives/*.deb; do dpkg -x "$package" root; done
  rm apt/archives/*.deb
}

# Prints the package that a metapackage stands for.
behind() {
  apt-cache depends "$1" | awk -v prefix="$2" '$1 == "Depends:" && index($2, prefix) == 1 { print $2; exit }'
}
