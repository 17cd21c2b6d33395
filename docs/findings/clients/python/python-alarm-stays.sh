#!/usr/bin/env bash
# aetcd 1.0.0 for Python: `disarm_alarm()` for all members disarms none.
#
# Expected: member id 0 stands for all members, as the documentation of the method says.
# Instead: the 0 is sent on, and etcd looks for an alarm of a member with that id. The call succeeds
# and changes nothing.
# Why it matters: a script that recovers from a full database ends without an error, and the cluster
# still refuses writes.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

python_packages aetcd==1.0.0
cat >"$work/program.py" <<'END'
import asyncio
import sys

import aetcd


async def main():
    async with aetcd.Client(*sys.argv[1].split(':')) as etcd:
        [member] = [member.id async for member in etcd.members()]
        await etcd.create_alarm(member)
        for name, member_id in (('all members', 0), ('the one member', member)):
            await etcd.disarm_alarm(member_id)
            alarms = [alarm async for alarm in etcd.list_alarms()]
            print(f'alarms after disarming {name}:', len(alarms))


asyncio.run(main())
END

start_etcd 3.7.4
shows "$python" "$work/program.py" "$endpoint" <<'END'
alarms after disarming all members: 1
alarms after disarming the one member: 0
END
