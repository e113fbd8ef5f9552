# shellcheck shell=bash
# `-d NAME` among a client's arguments chooses another database of the server. The client itself would drop the login with it.
chosen=
others=()
while (($#)); do
  case $1 in
  -d | --dbname) name=${2-} count=2 ;;
  --dbname=*) name=${1#*=} count=1 ;;
  *) name='' count=1 ;;
  esac
  if [[ $name =~ ^[A-Za-z0-9_.-]+$ && $URL =~ ^([^@]*@[^/]*/)[^?]*(.*)$ ]]; then
    chosen=$name
    URL=${BASH_REMATCH[1]}$chosen${BASH_REMATCH[2]}
    shift "$count"
  else
    others+=("$1")
    shift
  fi
done
set -- "${others[@]}"
