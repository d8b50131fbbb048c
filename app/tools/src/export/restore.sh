#!/usr/bin/env bash
# Loads this export of Highwater into an Apache Kafka cluster. Keep clients away until the end.
#
#   1. While Kafka runs:
#        restore.sh create-topics --bootstrap-server HOST:PORT [--replication-factor N]
#   2. Stop all brokers cleanly. On each, as Kafka's user, for each directory in log.dirs:
#        restore.sh install KAFKA_LOG_DIR
#   3. Start the brokers, then:
#        restore.sh finish --bootstrap-server HOST:PORT
#
# Options of steps 1 and 3, such as --command-config, go to Kafka's tools, which must be on the PATH
# or in $KAFKA_HOME/bin. An interrupted step can be repeated; step 1 then needs --if-not-exists.
set -euo pipefail
shopt -s nullglob dotglob
export_dir=$(cd "$(dirname "$0")" && pwd)
checkpoints=(log-start-offset-checkpoint recovery-point-offset-checkpoint replication-offset-checkpoint)

fail() {
  echo "error: $*" >&2
  exit 1
}

usage() {
  sed -n '2,12s/^# \{0,1\}//p' "$0" >&2
  exit 2
}

tool() { # name, arguments...
  local name=$1 candidate
  shift
  for candidate in ${KAFKA_HOME:+"$KAFKA_HOME/bin/$name.sh" "$KAFKA_HOME/bin/$name"} "$name.sh" "$name"; do
    if command -v "$candidate" >/dev/null; then
      "$candidate" "$@" </dev/null
      return
    fi
  done
  fail "$name.sh is not on the PATH. Set KAFKA_HOME to Kafka's directory."
}

create_topics() {
  local line
  while read -r -a line; do
    # An existing topic may have other partitions, or settings that would delete the records.
    tool kafka-topics --create "${line[@]}" "$@" ||
      fail "cannot create ${line[0]#*=}. If it exists in Kafka, delete it. To continue an earlier run of this" \
        "step, add --if-not-exists."
  done <"$export_dir/topics.txt"
  echo "Next: stop all brokers cleanly, and run '$0 install KAFKA_LOG_DIR' on each."
}

# Everything is copied to a staging directory before any file of Kafka's is replaced. Kafka does not
# start while that directory exists, so it never serves an incomplete installation.
install() { # Kafka's log directory
  local dir=$1 staging=$1/highwater_install name file
  [ -f "$dir/meta.properties" ] || fail "$dir is not one of Kafka's log.dirs: it has no meta.properties."
  [ -O "$dir/meta.properties" ] || fail "run this as the user who owns $dir/meta.properties."
  if [ ! -e "$staging/complete" ]; then
    rm -rf "$staging"
    [ -e "$dir/.kafka_cleanshutdown" ] ||
      fail "the broker of $dir is running, or was not stopped cleanly. Nothing was changed."
    stage "$dir" "$staging"
  fi
  for file in "$staging"/*-*/; do
    name=$(basename -- "$file")
    rm -rf "${dir:?}/$name"
    mv "$staging/$name" "$dir/$name"
  done
  for name in "${checkpoints[@]}"; do
    [ ! -e "$staging/$name" ] || mv "$staging/$name" "$dir/$name"
  done
  sync
  echo "Installed $(wc -l <"$staging/complete") of $(sed -n 2p "$export_dir/${checkpoints[0]}") partitions in $dir."
  rm -rf "$staging"
  echo "Next: once every broker has its partitions, start the brokers, and run '$0 finish --bootstrap-server HOST:PORT'."
}

stage() { # Kafka's log directory, staging directory
  local dir=$1 staging=$2 names=() topic partition name file
  while read -r topic partition _; do
    name=$topic-$partition
    # The partitions of other brokers have no directory here.
    [ -d "$dir/$name" ] || continue
    [ -f "$dir/$name/partition.metadata" ] || fail "$dir/$name has no partition.metadata. Nothing was changed."
    for file in "$dir/$name"/*.log; do
      [ ! -s "$file" ] || fail "$dir/$name has records. If the export is not installed yet, delete the topic in" \
        "Kafka and repeat step 1 with --if-not-exists. Nothing was changed."
    done
    names+=("$name")
  done < <(tail -n +3 "$export_dir/${checkpoints[0]}")
  [ ${#names[@]} -gt 0 ] || fail "$dir has no partition of the exported topics. Did step 1 create them?"

  mkdir "$staging"
  # Until the first of Kafka's files is replaced, a failure leaves the directory as it was.
  trap "rm -rf $(printf %q "$staging")" EXIT
  for name in "${names[@]}"; do
    cp -R "$export_dir/$name" "$staging/$name"
    chmod -R u+w "$staging/$name"
    # The directory must keep the topic id that Kafka has assigned.
    cp "$dir/$name/partition.metadata" "$staging/$name/"
    echo "$name" >>"$staging/partitions"
  done
  for name in "${checkpoints[@]}"; do
    file=$dir/$name
    [ -e "$file" ] || file=/dev/null
    # Kafka's entries, with those of the installed partitions replaced.
    awk 'part == "names" { installed[$0]; next }
      FNR > 2 && (($1 "-" $2) in installed) == (part == "export") { lines[++count] = $0 }
      END { print 0; print count; for (i = 1; i <= count; i++) print lines[i] }' \
      part=names "$staging/partitions" part=kafka "$file" part=export "$export_dir/$name" >"$staging/$name"
  done
  sync
  trap - EXIT
  mv "$staging/partitions" "$staging/complete"
  sync
}

finish() {
  local ends short grown group groups=()
  ends=$(tool kafka-get-offsets --time latest "$@")
  # Resetting a group would silently move its offset to the end of a shorter log.
  short=$(partitions_that_end '<' <<<"$ends")
  [ -z "$short" ] || fail "Kafka does not serve all exported records of:$short. Was step 2 run on every broker?"
  grown=$(partitions_that_end '>' <<<"$ends")
  [ -z "$grown" ] || refuse "clients have already written to:$grown."
  while IFS= read -r group; do
    groups+=("--group=$group")
  done <"$export_dir/groups.txt"
  if [ ${#groups[@]} -gt 0 ]; then
    check_offsets "${groups[@]}" "$@"
    set_offsets "${groups[@]}" "$@"
  fi
  set_group_settings "$@"
  set_share_offsets "$@"
  echo "Kafka serves all exported partitions, and has the offsets of $((${#groups[@]} + share_count)) groups. Clients can start."
}

set_group_settings() {
  local line group settings=() previous=
  # One call for each group, because its settings may be valid only together.
  while IFS= read -r line; do
    group=${line#* }
    if [ "$group" != "$previous" ] && [ ${#settings[@]} -gt 0 ]; then
      tool kafka-configs --alter --entity-type groups "--entity-name=$previous" \
        "--add-config=$(IFS=,; echo "${settings[*]}")" "$@" ||
        fail "cannot configure the group $previous. Correct that, or its lines in group-settings.txt, and repeat this step."
      settings=()
    fi
    previous=$group
    settings+=("${line%% *}")
  done < <(cat "$export_dir/group-settings.txt"; echo)
}

# The tool takes one group at a time. Sets share_count.
set_share_offsets() {
  local quoted group file output
  share_count=0
  file=$(mktemp)
  trap "rm -f $(printf %q "$file")" EXIT
  while IFS= read -r quoted; do
    group=${quoted:1:-1}
    group=${group//\"\"/\"}
    quoted=$quoted awk 'match($0, /,[^,]+,[0-9]+,[0-9]+$/) && substr($0, 1, RSTART - 1) == ENVIRON["quoted"] {
      print substr($0, RSTART + 1) }' "$export_dir/share-offsets.csv" >"$file"
    output=$(tool kafka-share-groups --reset-offsets --execute --from-file "$file" "--group=$group" "$@" 2>&1) &&
      ! grep -q '^Error' <<<"$output" || fail "cannot set the start offsets of the share group $group: $output"
    echo "$output"
    share_count=$((share_count + 1))
  done < <(sed -E 's/,[^,]+,[0-9]+,[0-9]+$//' "$export_dir/share-offsets.csv" | uniq)
}

# Prints the exported partitions whose end in Kafka is below or above that of the export. A
# partition that Kafka lacks ends at -1.
partitions_that_end() { # < or >; the output of kafka-get-offsets on standard input
  awk 'part == "kafka" { split($0, field, ":"); ends[field[1] "-" field[2]] = field[3]; next }
    FNR > 2 && (($1 "-" $2) in ends ? ends[$1 "-" $2] + 0 : -1) '"$1"' $3 + 0 { printf " %s-%s", $1, $2 }' \
    part=kafka - part=export "$export_dir/replication-offset-checkpoint"
}

refuse() {
  fail "$* This step would reset the offsets of groups that may be in use, so nothing was changed. To set them" \
    "anyway, run: kafka-consumer-groups.sh --reset-offsets --execute --from-file $export_dir/group-offsets.csv" \
    "--group GROUP --bootstrap-server HOST:PORT"
}

# Fails if a group has an offset in Kafka that an earlier run of this step cannot have set. The tool
# moves an offset outside the log to its nearer end.
check_offsets() {
  local current moved
  current=$(tool kafka-consumer-groups --reset-offsets --to-current --all-topics --dry-run --export "$@" 2>&1) ||
    fail "cannot read the group offsets: $current"
  ! grep -q '^Error' <<<"$current" || fail "cannot read the offsets of all groups. Nothing was changed. $current"
  moved=$(awk 'part == "start" { starts[$1 "-" $2] = $3; next }
    part == "end" { ends[$1 "-" $2] = $3; next }
    # [GROUP,]TOPIC,PARTITION,OFFSET: the tool omits the group if there is only one.
    !match($0, /[^,]+,[0-9]+,[0-9]+$/) { next }
    {
      split(substr($0, RSTART), field, ","); gsub(/"/, "", field[1])
      partition = field[1] "-" field[2]; offset = field[3] + 0
      if (RSTART > 1) group = substr($0, 1, RSTART - 2)
      if (group ~ /^".*"$/) group = substr(group, 2, length(group) - 2)
    }
    part == "export" { exported[group, partition] = offset; next }
    (group, partition) in exported {
      wanted = exported[group, partition]
      if (wanted < starts[partition] + 0) wanted = starts[partition] + 0
      if (wanted > ends[partition] + 0) wanted = ends[partition] + 0
      if (offset != wanted && !seen[group]++) printf " %s", group
    }' part=start "$export_dir/log-start-offset-checkpoint" part=end "$export_dir/replication-offset-checkpoint" \
    part=export "$export_dir/group-offsets.csv" part=kafka - <<<"$current")
  [ -z "$moved" ] || refuse "these groups have already committed other offsets in Kafka:$moved."
}

# The tool first tries to read the file as that of a single group, and prints why that fails.
without_format_probes() {
  awk '/^[a-z.]*InvalidFormatException: Cannot deserialize value of type `int`/ { is_probe = 1; next }
    is_probe && /^[ \t]+(at |\.\.\. )/ { next }
    { is_probe = 0; print }'
}

# The tool exits with 0 after most errors, such as a group that has members.
set_offsets() {
  local output
  output=$(tool kafka-consumer-groups --reset-offsets --execute --from-file "$export_dir/group-offsets.csv" "$@" 2>&1 |
    without_format_probes) || fail "cannot set the group offsets: $output"
  echo "$output"
  ! grep -q '^Error' <<<"$output" || fail "cannot set the offsets of all groups."
}

[ $# -ge 2 ] || usage
case $1 in
  create-topics) shift; create_topics "$@" ;;
  install) [ $# -eq 2 ] || usage; install "$(cd "$2" && pwd)" ;;
  finish) shift; finish "$@" ;;
  *) usage ;;
esac
