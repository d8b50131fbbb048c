# Creates the users of the mounted Secrets.
until highwater user list >/dev/null; do
  ((SECONDS < 120)) || exit 1
  sleep 2
done

set_user() { # name, password file
  # Setting a password closes the user's connections, so it is set only if the login is rejected.
  local code=0
  highwater topic list --user "$1" --password-file "$2" >/dev/null 2>&1 || code=$?
  case $code in
    0) ;;
    4) highwater user set "$1" --new-password-file "$2" ;;
    *) echo "cannot check the password of $1: exit code $code" >&2; return 1 ;;
  esac
}

for file in /secrets/users/*; do
  [ ! -e "$file" ] || set_user "${file##*/}" "$file"
done
if [ -d /secrets/metrics ]; then
  user=$(</secrets/metrics/username)
  set_user "$user" /secrets/metrics/password
  highwater acl allow "$user" describe cluster
fi
