/** `skein port-forward` over real SSH, with other runtimes, a network policy and an older node. */
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { SKEIN, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { RUNSC } from '../../src/runtime/testing/gvisor.ts'
import { PrivateContainerd } from '../../src/runtime/testing/private-containerd.ts'
import { firstMissing, testRequiring, testUnless } from '../../src/base/testing/needs.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { PortForward } from '../harness/port-forward.ts'
import { earlierRelease } from '../harness/releases.ts'
import { Laptop } from '../harness/ssh-hosts.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const NEEDS = ['root', 'mounts', 'namespaces', 'nftables', 'busybox'] as const
const CREATE = 'service create -d --stop-grace-period 0s'

function cli(swarm: TestSwarm, line: string, ...rest: string[]): Promise<string> {
  return skeinOk(swarm.node(0), ...line.split(' '), ...rest)
}

testRequiring(...NEEDS, 'sshd').serial('a forwarded port outlives its manager', async (t) => {
  await using swarm = new TestSwarm(3, 154)
  await swarm.start()
  await swarm.form(3)
  await swarm.loadImage()
  const servers = 'nc -ll -p 81 -e cat & nc -ll -p 82 -e wc -c & exec serve'
  await cli(swarm, `${CREATE} --name web --constraint node.hostname==n3 ${IMAGE} sh -c`, servers)
  await swarm.untilRunning(swarm.node(0), 1)
  await using laptop = new Laptop(swarm)
  await laptop.start()
  await laptop.type('context create site --host ssh://root@n1 --host ssh://root@n2')
  const env = { ...laptop.env, SKEIN_CONTEXT: 'site' }
  using forward = await PortForward.start('web 0:80 0:81 0:82', env)
  await forward.page()
  t.is(String(await forward.exchange(Buffer.alloc(20_000_000), 2)), '20000000\n')
  // This is more than the ten sessions that sshd allows for one login.
  const pages = await Promise.all(Array.from({ length: 12 }, () => forward.page()))
  t.is(pages.length, 12)

  const open = forward.connect(1)
  open.write('ping')
  await once(open, 'data')
  const wasReset = once(open, 'error')
  await Promise.all([laptop.host(0).stop(), swarm.cutPower(swarm.node(0))])
  await wasReset
  t.regex(String(await forward.exchange('GET / HTTP/1.0\r\n\r\n')), /200 OK/)
  t.regex(forward.errors, /Using the manager ssh:\/\/root@n2/)
  t.is(await forward.stop(), 0)
})

testRequiring(...NEEDS, 'containerd', 'runsc').serial(
  'ports are reached in every runtime, and despite a network policy',
  async (t) => {
    await using containerd = await PrivateContainerd.start()
    using hosts = new TestHosts('skpfr', '172.31.154', 1)
    const flags = ['--containerd', containerd.address, '--add-runtime', `gvisor=${RUNSC}`]
    await using swarm = new HostSwarm(hosts, 1, [{ program: { command: [SKEIN], flags } }])
    await swarm.start()
    await swarm.form(1)
    await Promise.all([swarm.loadImage(), swarm.tolerateSlowStarts()])
    await cli(swarm, 'network create app')
    const services = {
      shim: '--runtime containerd',
      sandbox: '--runtime gvisor --network app',
      guarded: '--network app',
      onhost: '--network host',
      isolated: '--network none',
    }
    const policy = join(swarm.directory, 'policy.yml')
    const rule = '{name: a, target: {services: [guarded, sandbox]}, from: {services: [shim]}}'
    writeFileSync(policy, `network: [${rule}]`)
    for (const [name, options] of Object.entries(services)) {
      await cli(swarm, `${CREATE} --name ${name} --env NODE=${name} ${options} ${IMAGE}`)
    }
    await cli(swarm, `policy apply ${policy}`)
    await swarm.untilRunning(swarm.node(0), 5)
    const env = { SKEIN_HOST: swarm.node(0).socket }
    for (const name of Object.keys(services)) {
      using forward = await PortForward.start(`${name} 0:80 0:81`, env)
      t.regex(await forward.page(), new RegExp(`on ${name}`))
      await forward.expectFailure(name === 'sandbox' ? /runs in a sandbox/ : /nothing accepts/, 1)
    }

    using forward = await PortForward.start('guarded 0:80', env)
    await cli(swarm, 'service scale -d guarded=0')
    await swarm.untilRunning(swarm.node(0), 4)
    await until('the task to stop', async () => {
      const { stdout } = await skein(swarm.node(0), 'service', 'ps', 'guarded')
      return !stdout.includes('Running')
    })
    await forward.expectFailure(/guarded has no running task; .* skein explain guarded/)
    const missing = await skein(swarm.node(0), 'port-forward', 'nothing', '80')
    t.regex(missing.stderr, /no such task or service: nothing/)
  },
)

testRequiring('root', 'busybox').serial('a plain process is reached on its own port', async (t) => {
  const wrapper = ['setpriv', '--bounding-set', '-sys_admin,-net_admin']
  await using swarm = new TestSwarm(1, 154, [{ wrapper }])
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  t.regex(await cli(swarm, 'info'), /Executor: .*copy/)
  await cli(swarm, `${CREATE} --name web ${IMAGE}`)
  await swarm.untilRunning(swarm.node(0), 1)
  using forward = await PortForward.start('web 0:80', { SKEIN_HOST: swarm.node(0).socket })
  t.regex(await forward.page(), /replica/)
})

const old = earlierRelease('0.3.0')

testUnless('need' in old ? old : firstMissing(...NEEDS)).serial(
  'a node on an older release is named as the obstacle',
  async (t) => {
    await using swarm = new TestSwarm(2, 154, 'need' in old ? [] : [{ program: old }])
    await swarm.start()
    await swarm.form(2)
    await swarm.loadImage()
    await cli(swarm, `${CREATE} --name web --constraint node.hostname==n1 ${IMAGE}`)
    await swarm.untilRunning(swarm.node(1), 1)
    const direct = await skein(swarm.node(0), 'port-forward', 'web', '0:80')
    t.regex(direct.stderr, /this daemon is too old for "skein port-forward"/)
    using forward = await PortForward.start('web 0:80', { SKEIN_HOST: swarm.node(1).socket })
    await forward.expectFailure(/node n1 is too old/)
  },
)
