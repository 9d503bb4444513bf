/**
 * Cuts the power to a whole swarm and brings back only one worker. The worker must restart its
 * tasks with their secrets, configs and volumes, and must not have stored any secret in plaintext.
 */
import { createHash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { run, skeinOk, until } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { PowerDisk } from '../harness/power-disk.ts'
import { IMAGE } from '../harness/swarm.ts'

const kernelTest = testRequiring('namespaces', 'nftables').serial

const DISK_MIB = 512
const MARKER = 'marker-of-the-secret'
/**
 * A script that starts serving only if its secret and config are correct. It records each start in
 * its volume.
 */
const SCRIPT = `
  test "$(md5sum </run/secrets/password)" = '${createHash('md5').update(MARKER).digest('hex')}  -' || exit 4
  test "$(cat /etc/app.conf)" = 'color=blue' || exit 5
  echo started >>/data/starts && sync
  exec serve`

kernelTest('a worker that boots alone restarts its tasks with everything they need', async (t) => {
  using disk = new PowerDisk(DISK_MIB)
  using hosts = new TestHosts('skt-p', '172.31.99', 3)
  await using swarm = new HostSwarm(hosts, 3, [{}, { dataDirectory: disk.path }])
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const [first, worker] = [swarm.node(0), swarm.node(1)]
  const file = join(swarm.directory, 'file')
  writeFileSync(file, MARKER)
  await skeinOk(first, 'secret', 'create', 'password', file)
  writeFileSync(file, 'color=blue')
  await skeinOk(first, 'config', 'create', 'colors', file)
  await skeinOk(
    first,
    ...['service', 'create', '--detach', '--name', 'app', '--mode', 'global'],
    ...['--secret', 'password', '--config', 'source=colors,target=/etc/app.conf'],
    ...['--mount', 'type=volume,source=app,target=/data', IMAGE, 'sh', '-c', SCRIPT],
  )
  await swarm.untilRunning(first, 3, 60_000)

  for (const daemon of swarm.daemons) await swarm.cutPower(daemon)
  await disk.cutPower()
  // Search the Raft log, the replica, the task directories and the daemon's log for the secret.
  // grep exits with 1 if nothing matches.
  const options = ['--recursive', '--text', '--files-with-matches']
  const { code, stdout } = await run('grep', [...options, MARKER, disk.path, worker.logPath])
  t.is(code, 1, stdout)

  await worker.start()
  const starts = await until(
    'the task to restart without a manager',
    () => {
      const [pid] = swarm.containerPids([worker])
      const text = readFileSync(`/proc/${pid}/root/data/starts`, 'utf8')
      return Promise.resolve(text.split('\n').length > 2 && text)
    },
    60_000,
  )
  t.is(starts, 'started\nstarted\n')
})
