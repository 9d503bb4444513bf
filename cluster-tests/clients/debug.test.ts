/** `skein debug` next to a task on a worker. */
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import {
  BARE_IMAGE,
  DebugClient,
  importBareImage,
  untilNoDebugContainer,
} from '../harness/debug-swarm.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'
import { IMAGE } from '../harness/swarm.ts'

const test = testRequiring('root', 'mounts', 'namespaces', 'nftables', 'busybox')

test('debug runs a shell next to a task without one, on another node', async (t) => {
  using hosts = new TestHosts('skdb', '172.31.161', 2)
  await using swarm = await HostSwarm.formed(hosts, 2, { managers: 1 })
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  const cli = (line: string) => skeinOk(manager, ...line.split(' '))
  await importBareImage(swarm)
  await cli('network create -d overlay back')
  const flags = '--network back --user 1000 --stop-grace-period 0s --constraint node.role==worker'
  await cli(`service create -d --name web ${flags} ${BARE_IMAGE} /httpd -f -h /`)
  await swarm.untilRunning(manager, 1)

  const script = 'cat /proc/1/root/index.html; wget -qO- web; ps; echo problem >&2; exit 7'
  const result = await skein(manager, 'debug', 'web', 'sh', '-c', script)
  t.like(result, { code: 7, stderr: 'problem\n' })
  t.regex(result.stdout, /^bare\nbare\n.*\n +1 1000 +.*\/httpd -f/)
  // Only the manager has this image, and no service uses it.
  t.regex(await cli(`debug --image ${IMAGE} web.1 ls /bin/serve`), /serve/)

  using shell = new DebugClient(manager, ['web'], { hasTerminal: true })
  await shell.until('Debugging web.1 on n2')
  shell.process.stdin.write('stty size\n')
  await shell.until('31 97')
  await cli('service scale -d web=0')
  t.is(await shell.exitCode, 1)
  t.regex(shell.output, /task web\.1 has ended/)
  await untilNoDebugContainer(worker)
  await until('three audit events', async () => {
    const events = (await cli('audit')).match(/root +n2 +debug.* task web\.1 debugged/g)
    return events?.length === 3
  })
})
