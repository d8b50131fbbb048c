# check.sh: compares the machines' own files with the topics, ignoring duplicates.
set -euo pipefail
for topic in sales commands; do
  highwater consume $topic --offset start --exit --format '%k %v\n' | sort -u > stored.txt
  sort -u $topic.txt | diff - stored.txt
  echo "$topic: $(wc -l < stored.txt) messages, none lost"
done
