/**
 * Power-cut test cases, one for each API call that changes node-local state. Each case needs its
 * own power cut because on ext4 a later call's fsync would also persist what an earlier call had
 * left unsynced.
 */
import { readFileSync } from 'node:fs'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { isAlive, identifyProcess } from '../../../src/host/process-identity.ts'
import { firstMissing, testUnless } from '../../../src/base/testing/needs.ts'
import { dockerArchive, buildTar } from '../../../src/image/testing/image-fixtures.ts'
import { api, skeinOk, until, type Daemon } from '../../../scripts/daemon-process.ts'
import { IMAGE, type TaskJson } from '../../harness/swarm.ts'
import { PowerCutNode, REGISTRIES, transfer } from './power-cut-node.ts'

type Case = (t: ExecutionContext, node: PowerCutNode) => Promise<void>

const buildArchive = (content: string): Uint8Array => buildTar([{ path: 'file', content }])
const restartPolicy = (Name: string): object => ({ RestartPolicy: { Name } })

const VOLUME_CASES = {
  'volume create': async (t, node) => {
    const volume = { Name: 'made', Labels: { a: 'b' } }
    await node.cutPowerAfter(() => node.call('POST', '/volumes/create', volume))
    t.like(await node.call('GET', '/volumes/made'), volume)
  },
  'volume create with options': async (t, node) => {
    const Options = { type: 'tmpfs', device: 'tmpfs' }
    await node.cutPowerAfter(() =>
      node.call('POST', '/volumes/create', { Name: 'ram', DriverOpts: Options }),
    )
    t.like(await node.call('GET', '/volumes/ram'), { Options })
  },
  'volume restore over old files': async (t, node) => {
    await node.transfer('POST', '/skein/volumes/db/files', buildArchive('old'))
    await node.cutPowerAfter(() =>
      node.transfer('POST', '/skein/volumes/db/files', buildArchive('new')),
    )
    t.is(readFileSync(node.path('volumes/db/file'), 'utf8'), 'new')
  },
  'volume restore to a new volume': async (t, node) => {
    await node.cutPowerAfter(() =>
      node.transfer('POST', '/skein/volumes/copy/files', buildArchive('new')),
    )
    t.is(readFileSync(node.path('volumes/copy/file'), 'utf8'), 'new')
  },
  'the output file of volume backup': async (t, node) => {
    await node.transfer('POST', '/skein/volumes/saved/files', buildArchive('some rows'))
    const file = node.path('../backup.tar')
    await node.cutPowerAfter(() => node.skein('volume', 'backup', '--output', file, 'saved'))
    t.regex(readFileSync(file, 'utf8'), /some rows/)
  },
  'volume rm': async (t, node) => {
    await node.call('POST', '/volumes/create', { Name: 'removed' })
    await node.cutPowerAfter(() => node.call('DELETE', '/volumes/removed'))
    t.false(await node.exists('/volumes/removed'))
  },
  'volume prune': async (t, node) => {
    const { Name } = (await node.call('POST', '/volumes/create', {})) as { Name: string }
    await node.cutPowerAfter(() => node.call('POST', '/volumes/prune'))
    t.false(await node.exists(`/volumes/${Name}`))
  },
} satisfies Record<string, Case>

const CONTAINER_CASES = {
  'container create with a volume': async (t, node) => {
    await node.cutPowerAfter(() => node.create('app', { Binds: ['held:/data'] }))
    t.is((await node.inspect('app')).State.Status, 'created')
    await t.throwsAsync(node.call('DELETE', '/volumes/held'), { message: /volume is in use/ })
  },
  'container create --rm': async (t, node) => {
    await node.cutPowerAfter(() => node.create('app', { AutoRemove: true }))
    t.true(await node.exists('/containers/app/json'))
  },
  'container start with a restart policy': async (t, node) => {
    await node.create('app', restartPolicy('unless-stopped'))
    await node.cutPowerAfter(() => node.call('POST', '/containers/app/start'))
    t.is((await node.untilProcess('app')).State.Status, 'running')
  },
  'container stop with a restart policy': async (t, node) => {
    await node.create('app', restartPolicy('unless-stopped'))
    await node.call('POST', '/containers/app/start')
    await node.cutPowerAfter(() => node.call('POST', '/containers/app/stop?t=0'))
    t.like((await node.inspect('app')).State, { Status: 'exited', ExitCode: 137 })
  },
  'container restart': async (t, node) => {
    await node.create('app', restartPolicy('unless-stopped'))
    await node.call('POST', '/containers/app/start')
    await node.call('POST', '/containers/app/stop?t=0')
    await node.cutPowerAfter(() => node.call('POST', '/containers/app/restart?t=0'))
    t.is((await node.untilProcess('app')).State.Status, 'running')
  },
  'the exit code returned by container wait': async (t, node) => {
    await node.create('app', {}, 'exit 7')
    await node.cutPowerAfter(async () => {
      await node.call('POST', '/containers/app/start')
      await node.call('POST', '/containers/app/wait')
    })
    t.is((await node.untilStatus('app', 'exited')).State.ExitCode, 7)
  },
  'container rename': async (t, node) => {
    await node.create('app')
    await node.cutPowerAfter(() => node.call('POST', '/containers/app/rename?name=renamed'))
    t.true(await node.exists('/containers/renamed/json'))
  },
  'container update': async (t, node) => {
    await node.create('app')
    await node.cutPowerAfter(() =>
      node.call('POST', '/containers/app/update', restartPolicy('always')),
    )
    t.like((await node.inspect('app')).HostConfig, restartPolicy('always'))
  },
  'container rm': async (t, node) => {
    await node.create('app')
    await node.cutPowerAfter(() => node.call('DELETE', '/containers/app'))
    t.false(await node.exists('/containers/app/json'))
  },
  'container rm --force': async (t, node) => {
    await node.create('app', restartPolicy('always'))
    await node.call('POST', '/containers/app/start')
    await node.cutPowerAfter(() => node.call('DELETE', '/containers/app?force=1'))
    t.false(await node.exists('/containers/app/json'))
  },
  'container prune': async (t, node) => {
    await node.create('app')
    await node.cutPowerAfter(() => node.call('POST', '/containers/prune'))
    t.false(await node.exists('/containers/app/json'))
  },
  'cp into a running container': async (t, node) => {
    await node.create('app')
    await node.call('POST', '/containers/app/start')
    await node.cutPowerAfter(() =>
      node.transfer('PUT', '/containers/app/archive?path=/', buildArchive('copied')),
    )
    const archive = await until('the daemon to notice that the container is gone', () =>
      node.transfer('GET', '/containers/app/archive?path=/file'),
    )
    t.regex(archive, /copied/)
  },
  'cp into a bind mount of another file system': async (t, node) => {
    // The container belongs to the other node, so only the mount is on the disk that loses power.
    await node.call('POST', '/volumes/create', { Name: 'bound' })
    const other = await node.startOther()
    await node.swarm.loadImage(other)
    const HostConfig = { Binds: [`${node.path('volumes/bound')}:/data`] }
    await api(other.socket, 'POST', '/containers/create?name=app', { Image: IMAGE, HostConfig })
    await node.cutPowerAfter(() =>
      transfer(other, 'PUT', '/containers/app/archive?path=/data', {
        body: buildArchive('copied'),
      }),
    )
    t.is(readFileSync(node.path('volumes/bound/file'), 'utf8'), 'copied')
  },
  'cp into the volume of a stopped container': async (t, node) => {
    await node.create('app', { Binds: ['target:/data'] })
    await node.cutPowerAfter(() =>
      node.transfer('PUT', '/containers/app/archive?path=/data', buildArchive('copied')),
    )
    t.is(readFileSync(node.path('volumes/target/file'), 'utf8'), 'copied')
    await until('the volume to be free for a restore', () =>
      node.transfer('POST', '/skein/volumes/target/files', buildArchive('restored')),
    )
  },
} satisfies Record<string, Case>

const NETWORK_CASES = {
  'network create': async (t, node) => {
    await node.cutPowerAfter(() => node.call('POST', '/networks/create', { Name: 'made' }))
    t.true(await node.exists('/networks/made'))
  },
  'network rm': async (t, node) => {
    await node.call('POST', '/networks/create', { Name: 'removed' })
    await node.cutPowerAfter(() => node.call('DELETE', '/networks/removed'))
    t.false(await node.exists('/networks/removed'))
  },
  'network prune': async (t, node) => {
    await node.call('POST', '/networks/create', { Name: 'pruned' })
    await node.cutPowerAfter(() => node.call('POST', '/networks/prune'))
    t.false(await node.exists('/networks/pruned'))
  },
  'network connect and disconnect': async (t, node) => {
    await node.call('POST', '/networks/create', { Name: 'back' })
    await node.create('app')
    const networksAfter = async (verb: string): Promise<readonly string[]> => {
      await node.cutPowerAfter(() =>
        node.call('POST', `/networks/back/${verb}`, { Container: 'app' }),
      )
      return Object.keys((await node.inspect('app')).NetworkSettings.Networks).toSorted()
    }
    t.deepEqual(await networksAfter('connect'), ['back', 'bridge'])
    t.deepEqual(await networksAfter('disconnect'), ['bridge'])
  },
} satisfies Record<string, Case>

function loadImage(daemon: Daemon, name: string): Promise<string> {
  const body = dockerArchive([name], [buildArchive(`in ${name}`)])
  return transfer(daemon, 'POST', '/images/load', { body })
}

/** Returns the header that authenticates to the registry of `owner`. */
async function getRegistryAuthHeader(owner: Daemon): Promise<Record<string, string>> {
  const password = await skeinOk(owner, 'registry', 'password')
  const credentials = JSON.stringify({ username: 'skein', password })
  return { 'X-Registry-Auth': Buffer.from(credentials).toString('base64url') }
}

const IMAGE_CASES = {
  'image load': async (t, node) => {
    await node.cutPowerAfter(() => loadImage(node.daemon, 'loaded:1'))
    t.regex(await node.transfer('GET', '/images/loaded:1/get'), /in loaded:1/)
  },
  'image import': async (t, node) => {
    const path = '/images/create?fromSrc=-&repo=imported&tag=1'
    await node.cutPowerAfter(() => node.transfer('POST', path, buildArchive('some files')))
    await node.call('POST', '/containers/create?name=app', { Image: 'imported:1', Cmd: ['/file'] })
    t.regex(await node.transfer('GET', '/containers/app/archive?path=/file'), /some files/)
  },
  'image pull': async (t, node) => {
    const other = await node.startOther()
    await loadImage(other, 'pulled:1')
    const name = `${REGISTRIES.other}/pulled:1`
    const headers = await getRegistryAuthHeader(other)
    await node.cutPowerAfter(() =>
      transfer(node.daemon, 'POST', `/images/create?fromImage=${name}`, { headers }),
    )
    t.regex(await node.transfer('GET', `/images/${name}/get`), /in pulled:1/)
  },
  'a push to the built-in registry': async (t, node) => {
    const other = await node.startOther()
    const name = `${REGISTRIES.own}/pushed:1`
    await loadImage(other, name)
    const headers = await getRegistryAuthHeader(node.daemon)
    await node.cutPowerAfter(() => transfer(other, 'POST', `/images/${name}/push`, { headers }))
    t.like(await node.call('GET', '/images/pushed:1/json'), { RepoTags: ['pushed:1'] })
  },
  'image tag': async (t, node) => {
    await node.cutPowerAfter(() => node.call('POST', `/images/${IMAGE}/tag?repo=tagged&tag=1`))
    t.true(await node.exists('/images/tagged:1/json'))
  },
  'image rm': async (t, node) => {
    await loadImage(node.daemon, 'removed:1')
    await node.cutPowerAfter(() => node.call('DELETE', '/images/removed:1'))
    t.false(await node.exists('/images/removed:1/json'))
  },
  'image prune': async (t, node) => {
    await node.call('POST', '/swarm/init', {})
    await loadImage(node.daemon, 'pruned:1')
    await node.create('keeps-its-image')
    await node.cutPowerAfter(() => node.skein('image', 'prune', '--all', '--force'))
    t.false(await node.exists('/images/pruned:1/json'))
    await t.notThrowsAsync(node.call('POST', '/containers/keeps-its-image/start'))
  },
  'registry password --rotate': async (t, node) => {
    await node.skein('registry', 'password')
    const password = await node.cutPowerAfter(() => node.skein('registry', 'password', '--rotate'))
    t.is(await node.skein('registry', 'password'), password)
  },
} satisfies Record<string, Case>

const SWARM_CASES = {
  'swarm init': async (t, node) => {
    const nodeId = await node.cutPowerAfter(() => node.call('POST', '/swarm/init', {}))
    await node.swarm.untilReady(node.daemon, 1)
    t.like(await node.swarm.nodes(node.daemon), [{ ID: nodeId }])
  },
  'swarm join': async (t, node) => {
    const manager = await node.startOther()
    t.teardown(async () => {
      await api(manager.socket, 'POST', '/swarm/leave?force=1')
    })
    await skeinOk(manager, 'swarm', 'init')
    const JoinToken = await skeinOk(manager, 'swarm', 'join-token', '--quiet', 'worker')
    const RemoteAddrs = [manager.options.listenAddress]
    await node.cutPowerAfter(() => node.call('POST', '/swarm/join', { JoinToken, RemoteAddrs }))
    await node.swarm.untilReady(manager, 2)
    t.is(await node.swarmState(), 'active')
  },
  'swarm leave': async (t, node) => {
    await node.call('POST', '/swarm/init', {})
    await node.cutPowerAfter(() => node.call('POST', '/swarm/leave?force=1'))
    t.is(await node.swarmState(), 'inactive')
  },
  'swarm init --force-new-cluster': async (t, node) => {
    await node.call('POST', '/swarm/init', {})
    const other = await node.startOther()
    await node.swarm.join(other, 'manager')
    await until('two voters', async () => {
      const nodes = await node.swarm.nodes(node.daemon)
      return (
        nodes.filter((member) => member.ManagerStatus?.Reachability === 'reachable').length === 2
      )
    })
    await other.kill()
    await node.cutPowerAfter(() => node.call('POST', '/swarm/init', { ForceNewCluster: true }))
    await node.swarm.leader([node.daemon])
    await t.notThrowsAsync(node.call('POST', '/configs/create', { Name: 'alone', Data: 'eA==' }))
  },
  'swarm autolock, and a new unlock key': async (t, node) => {
    const unlockKey = (): Promise<unknown> => node.call('GET', '/swarm/unlockkey')
    const first = await node.cutPowerAfter(async () => {
      await node.call('POST', '/swarm/init', { AutoLockManagers: true })
      return await unlockKey()
    })
    t.is(await node.swarmState(), 'locked')
    await node.call('POST', '/swarm/unlock', first)
    await node.swarm.leader([node.daemon])
    const second = await node.cutPowerAfter(async () => {
      const swarm = (await node.call('GET', '/swarm')) as {
        Spec: object
        Version: { Index: number }
      }
      const query = `version=${swarm.Version.Index}&rotateManagerUnlockKey=true`
      await node.call('POST', `/swarm/update?${query}`, swarm.Spec)
      return await unlockKey()
    })
    await t.notThrowsAsync(node.call('POST', '/swarm/unlock', second))
  },
  'the success of a job while the daemon is down': async (t, node) => {
    await node.call('POST', '/swarm/init', {})
    const ledger = node.hostFile('ledger', '')
    const script = 'until [ -e /host/go ]; do sleep 0.1; done; echo paid >>/host/ledger'
    await node.skein(
      ...['service', 'create', '--detach', '--name', 'pay', '--mode', 'replicated-job'],
      ...['--restart-delay', '0s', '--mount', `type=bind,src=${node.swarm.directory},dst=/host`],
      ...[IMAGE, 'sh', '-c', script],
    )
    const untilTask = (state: string): Promise<TaskJson> =>
      until(`the job to be ${state}`, async () => {
        return (await node.swarm.tasks(node.daemon)).find(({ Status }) => Status.State === state)
      })
    const task = await untilTask('running')
    const monitor = identifyProcess(Number(readFileSync(node.path(`tasks/${task.ID}/monitor.pid`))))
    await node.cutPowerAfter(async () => {
      await node.daemon.kill()
      node.hostFile('go', '')
      await until('the job to exit', () => Promise.resolve(monitor && !isAlive(monitor)))
    })
    await untilTask('complete')
    t.is(readFileSync(ledger, 'utf8'), 'paid\n')
  },
} satisfies Record<string, Case>

const CASES = {
  ...VOLUME_CASES,
  ...CONTAINER_CASES,
  ...NETWORK_CASES,
  ...IMAGE_CASES,
  ...SWARM_CASES,
}

/** Declares the named cases, or all of them, as tests that share one node. */
export function testPowerCuts(names?: readonly (keyof typeof CASES)[]): void {
  const missing = firstMissing('root', 'mounts', 'namespaces', 'nftables')
  let node: PowerCutNode | undefined
  test.after.always(() => node?.[Symbol.asyncDispose]())
  for (const [name, body] of Object.entries(CASES)) {
    if (names !== undefined && !names.some((selected) => selected === name)) continue
    testUnless(missing).serial(`${name} survives a power cut`, async (t) => {
      node ??= new PowerCutNode()
      await node.reset()
      await body(t, node)
    })
  }
}
