#!/usr/bin/env bash
# tooz 9.2.0 for Python: the etcd driver lists a group that does not exist for each member of a real
# one.
#
# Expected: `get_groups` returns the groups that were created, as it does with the file driver.
# Instead: it takes every key below the groups' prefix for a group, those of members too, and cuts
# off its last letter.
# Why it matters: tooz is there to make stores interchangeable. Code that goes through all groups
# works on etcd only until somebody joins one.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages tooz==9.2.0 etcd3gw==2.8.0
cat >"$work/groups.py" <<'END'
import sys

from tooz import coordination

for url in sys.argv[1:]:
    member = coordination.get_coordinator(url, b'node-12')
    member.start()
    member.create_group(b'workers').get()
    member.join_group(b'workers').get()
    print(url.split('//')[0], *sorted(group.decode() for group in member.get_groups().get()))
    member.stop()
END

start_etcd 3.7.4
shows "$python" "$work/groups.py" "file://$work/files" "etcd3+http://$endpoint" <<'END'
file: workers
etcd3+http: workers workers/node-1
END
