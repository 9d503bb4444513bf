/**
 * Takes two bare machines through their life: installation, an upgrade over the mesh, a broken
 * release and a power cut during an upgrade.
 */
import { copyFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { until } from '../../src/base/testing/until.ts'
import { TestHosts } from '../harness/hosts.ts'
import { startLoad } from '../harness/load-process.ts'
import { describeFailure } from '../harness/load.ts'
import { demoImage } from '../harness/swarm.ts'
import { testBuild } from '../harness/test-builds.ts'
import { Fleet, USES_GUESTS } from './machines.ts'

const step = testRequiring('root', 'mounts', 'namespaces', 'docker-registry', 'skopeo').serial

/** An emulated guest has little time to spare for requests and status checks. */
const PAUSE_MS = USES_GUESTS ? 2_000 : 20
const REQUEST_TIMEOUT_MS = 30_000

const cleanup = new AsyncDisposableStack()
test.after.always(() => cleanup.disposeAsync())

let fleet: Fleet

const skein = (line: string) => fleet.laptop.run('skein', ...line.split(' '))
const onEach = (script: string) => Promise.all(fleet.machines.map((machine) => machine.run(script)))
const versions = async () => (await skein('node ls --format {{.EngineVersion}}')).trim().split('\n')

/** The processes of the tasks that are alive on each machine. */
function containerPids(): Promise<string[]> {
  return onEach(
    'for pid in $(awk 1 /var/lib/skein/tasks/*/pid); do kill -0 $pid && echo $pid; done',
  )
}

/** Serves the image `web:1` from the laptop, and returns the registry's address. */
async function serveImage(): Promise<string> {
  const { laptop, hosts } = fleet
  const address = `${hosts.addresses.at(-1)}:5000`
  const storage = { filesystem: { rootdirectory: join(laptop.home, 'registry') } }
  const log = { level: 'error', accesslog: { disabled: true } }
  const settings = { version: 0.1, storage, log, http: { addr: address } }
  writeFileSync(join(laptop.home, 'registry.yml'), JSON.stringify(settings))
  const registry = laptop.spawn('docker-registry', 'serve', 'registry.yml')
  cleanup.defer(() => void registry.kill())
  await until(async () => (await laptop.try('curl', `http://${address}/v2/`)).status === 0)
  const images = [`oci-archive:${await demoImage()}`, `docker://${address}/web:1`]
  await laptop.run('skopeo', 'copy', '--dest-tls-verify=false', ...images)
  return address
}

async function signedBuild(kind: Parameters<typeof testBuild>[0]) {
  const build = await testBuild(kind)
  await skein(`trust sign --release ${build.path}`)
  return build
}

/** Upgrades to a release, and checks that no container restarts and no request fails. */
async function upgradeUnderLoad(t: ExecutionContext, path: string) {
  const before = await containerPids()
  t.true(before.every((pids) => /^\d+\n$/.test(pids)))
  const wrapper = TestHosts.inside(fleet.hosts.names.at(-1) ?? '')
  const options = { clients: 1, pauseMs: PAUSE_MS, timeoutMs: REQUEST_TIMEOUT_MS }
  const loads = fleet.machines.map(({ address: host }) =>
    startLoad({ wrapper, host, port: 8080, options }),
  )
  await Promise.all(loads.map(({ started }) => started))
  const result = await fleet.laptop.try('skein', 'swarm', 'upgrade', '--release', path)
  t.log(result.stdout, result.stderr)
  for (const { requests, failures } of await Promise.all(loads.map((load) => load.stop()))) {
    t.log(`${requests} requests, ${failures.length} failed`)
    t.deepEqual(
      failures.map((failure) => describeFailure(failure)),
      [],
    )
  }
  t.deepEqual(await containerPids(), before)
  return result
}

step('three commands take bare machines to a running service', async (t) => {
  const { path } = await testBuild('current')
  fleet = cleanup.use(await Fleet.start(2))
  // The cache of builds may delete its file before the guests are done.
  copyFileSync(path, join(fleet.laptop.home, 'bin/skein'))
  const registry = await serveImage()
  const options = `--daemon-opt insecure-registry=${registry}`

  t.log(await skein(`machine init ${options} admin@m1`))
  t.log(await skein(`machine add ${options} admin@m2`))
  t.log(await skein(`service create --name web --replicas 2 -p 8080:80 ${registry}/web:1`))

  for (const { address } of fleet.machines) {
    t.regex(await fleet.laptop.run('curl', '-sS', `http://${address}:8080/`), /^replica /)
  }
  t.regex(await skein('info'), USES_GUESTS ? /Balancer: ipvs/ : /Balancer: (ipvs|nftables)/)
  // An emulated worker can fall silent while it fetches a release, and the later steps need it to
  // go first, which it does not once it is marked as down.
  if (USES_GUESTS) await skein('swarm update --dispatcher-heartbeat 60s')
  // The later steps sign their releases.
  await skein('trust init')
})

step('an upgrade keeps the containers, and no request fails', async (t) => {
  const { path, version } = await signedBuild('newer')
  const received = fleet.hosts.bytes(1, 'rx')
  t.is((await upgradeUnderLoad(t, path)).status, 0)
  t.log(`the worker received ${fleet.hosts.bytes(1, 'rx') - received} bytes, including requests`)
  t.deepEqual(await versions(), [version, version])
})

step('a broken release rolls back by itself, and the rollout says why', async (t) => {
  const before = await versions()
  const { status, stderr } = await upgradeUnderLoad(t, (await signedBuild('exits')).path)
  t.is(status, 1)
  t.regex(stderr, /m2.*exited with status 3/s)
  t.deepEqual(await versions(), before)
})

step('a machine that loses power during its trial boots the old release', async (t) => {
  const [version = ''] = await versions()
  const worker = fleet.machine(1)
  await skein(`swarm upgrade --detach --release ${(await signedBuild('hangs')).path}`)
  const started = '/usr/local/bin/.skein.upgrade/started'
  const daemon = '/proc/$(systemctl show --value -p MainPID skein)/environ'
  // This waits on the machine, because every login is slow in a guest.
  await worker.run(`until test -e ${started} && grep -qs ON_TRIAL ${daemon}; do sleep 1; done`)
  await worker.cutPower()
  await worker.powerOn()

  await worker.run('systemctl start skein')
  t.true((await worker.run('skein --version')).includes(version))
  await until(async () => {
    await sleep(PAUSE_MS)
    return /machine restarted/.test(
      await fleet.laptop
        .try('skein', 'swarm', 'upgrade', '--status')
        .then(({ stdout, stderr }) => stdout + stderr),
    )
  })
  t.deepEqual(await versions(), [version, version])
  t.log((await fleet.laptop.try('skein', 'swarm', 'upgrade', '--status')).stdout)
})
