/** The daemon hangs, or its disk stalls, on Debian 13 with systemd and cgroup v2. */
import { join } from 'node:path'
import { ROOT } from '../../../scripts/daemon-process.ts'
import { DebianGuest } from '../debian/debian-guest.ts'
import { debianTest } from '../debian/debian-test.ts'
import { GuestNetwork } from '../debian/network.ts'
import { BUILD_FOLDER } from '../debian/skein-package.ts'

const NODE = join('/mnt/host', process.execPath)
const WATCHED_PROCESS = join('/mnt/host', ROOT, 'src/setup/testing/watched-process.ts')

/** The volume is large, so that a backup pauses the task for long enough to be caught. */
const CREATE_DATABASE = `api /swarm/init -d '{}'
  skein service create --name db --mount src=db,dst=/data hello:1 sh -c \\
    'head -c 100000000 /dev/zero >/data/table; while sleep .2; do date >>/data/log; done'
  eventually test -e /var/lib/skein/volumes/db/log`

const FIND_TASK = `task=$(api /tasks | jq -r '.[] | select(.Status.State == "running") | .ID')
  events=$(cgroup_of "$task")/cgroup.events
  daemon=$(systemctl show --value --property MainPID skein)`

const TASKS = `api /tasks | jq -c 'map([.ID, .Status.State, .Status.ContainerStatus.PID])'`

const HANG_DURING_BACKUP = `${FIND_TASK}
  echo '/var/tmp/core.%p' >/proc/sys/kernel/core_pattern
  prlimit --pid "$daemon" --core=unlimited
  api '/skein/volumes/db/files?pause=1' >/dev/null 2>&1 &
  until [[ $(<"$events") == *'frozen 1'* ]]; do kill -0 $!; done
  kill -STOP "$daemon"
  grep -q 'frozen 1' "$events"
  eventually grep 'frozen 0' "$events"
  is "$(systemctl show --value --property MainPID skein)" "$daemon"`

/** Prints a unit's watchdog timeout, and again after a restart into an older program. */
const ROLL_BACK = `systemd-run --quiet --unit rolled \\
    -p Type=notify -p NotifyAccess=all -p Restart=always sh -c "
    if mkdir /run/once; then exec '${NODE}' '${WATCHED_PROCESS}' /srv; fi
    systemd-notify --ready; exec sleep 999"
  show() { systemctl show --value --property "$1" rolled; }
  has() { is "$(show "$1")" "$2"; }
  eventually has WatchdogUSec 3min
  show WatchdogUSec
  kill "$(show MainPID)"
  eventually has NRestarts 1
  eventually has ActiveState active
  show WatchdogUSec`

const restartsOf = (unit: string): string => `systemctl show --value --property NRestarts ${unit}`

debianTest('a paused task resumes while the daemon hangs, and systemd restarts it', async (t) => {
  using network = await GuestNetwork.create()
  await using guest = await DebianGuest.start(network, { kernel: 'uml' })
  await guest.installSkein()
  await guest.run(CREATE_DATABASE)
  const before = await guest.run(TASKS)

  await guest.run(HANG_DURING_BACKUP)
  await guest.run(`has_restarted() { is "$(${restartsOf('skein')})" 1; }
    eventually has_restarted
    eventually systemctl is-active skein`)
  t.is(await guest.run(TASKS), before)
  t.regex(await guest.run('journalctl -u skein'), /Watchdog timeout \(limit 3min\)/)
  t.regex(await guest.run('skein timeline'), /systemd restarted the daemon because it had hung/)
  t.notRegex(await guest.run('ls /var/tmp'), /core/)
})

debianTest(
  'a stalled disk restarts nothing, and the installer starts a hardware watchdog',
  async (t) => {
    using network = await GuestNetwork.create()
    await using guest = await DebianGuest.start(network, { kernel: 'uml' })
    const install = `'/mnt/host${BUILD_FOLDER}/skein' daemon --install --hardware-watchdog`
    const doctor = async (): Promise<string> => (await guest.try('skein doctor')).output
    t.regex((await guest.try(install)).output, /no hardware watchdog was found/)
    // The first device is User Mode Linux's own, which does not work without a program on the host.
    await guest.run(`modprobe softdog
    echo WatchdogDevice=/dev/watchdog1 >>/etc/systemd/system.conf
    systemctl daemon-reexec
    mkdir /etc/systemd/system/skein.service.d
    printf '[Service]\\nWatchdogSec=10\\n' >/etc/systemd/system/skein.service.d/short.conf
    ${install}`)

    // The daemon waits in its thread pool, and the other process in its main thread.
    await guest.run(`systemd-run --unit watched -p Type=notify -p NotifyAccess=all -p WatchdogSec=10 \\
      -p Restart=always '${NODE}' '${WATCHED_PROCESS}' /srv
    api /swarm/init -d '{}'
    sleep 3
    fsfreeze --freeze /
    systemctl kill --kill-whom main --signal USR2 watched
    api /networks/create -d '{"Name": "late", "Driver": "overlay"}' >/dev/null 2>&1 &
    sleep 30
    fsfreeze --unfreeze /
    eventually grep written /srv/file`)
    t.is(await guest.run(`${restartsOf('skein')}; ${restartsOf('watched')}`), '0\n0\n')

    t.regex(await guest.run(ROLL_BACK), /^3min\n(0|infinity)\n$/)

    t.regex(await guest.run('ls -l /proc/1/fd'), /\/dev\/watchdog/)
    t.regex(await doctor(), /^ok +watchdog/m)
    await guest.run('skein daemon --uninstall')
    t.regex(await doctor(), /^WARN +watchdog: the hardware watchdog is off/m)
  },
)
