/** A worker whose cgroups are read-only must tell the swarm that it cannot enforce limits. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { docker } from '../harness/docker.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const MAKE_READ_ONLY = `for path in $(findmnt -rn -t cgroup,cgroup2 -o TARGET); do
  mount -o remount,bind,ro "$path"
done
exec "$@"`

const CAUSE = /resource limits are not enforced, because cgroups are mounted read-only/

const STACK = `services:
  db:
    image: ${IMAGE}
    deploy: { replicas: 0, resources: { limits: { pids: 10 } } }
`

testRequiring(
  'root',
  'mounts',
  'busybox',
  'docker',
  'conmon',
)(
  'a limit that a node cannot enforce is reported at deployment, in status and in info',
  async (t) => {
    const wrapper = ['unshare', '--mount', 'sh', '-c', MAKE_READ_ONLY, 'sh']
    await using swarm = new TestSwarm(2, 57, [{}, { wrapper }])
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    const untilCheck = (code: number): Promise<unknown> =>
      until(`status --check to exit with ${code}`, async () => {
        return (await skein(manager, 'status', '--check')).code === code
      })
    t.regex((await skein(worker, 'info')).stderr, CAUSE)

    const flags = ['--detach', '--constraint', 'node.hostname==n2', '--stop-grace-period', '0s']
    t.is((await skein(manager, 'service', 'create', ...flags, '--name', 'web', IMAGE)).stderr, '')
    await swarm.untilRunning(manager, 1)
    await untilCheck(0)

    const update = ['service', 'update', '--detach', 'web', '--limit-memory']
    t.regex((await docker(manager, ...update, '64m')).stderr, CAUSE)
    t.regex((await skein(manager, 'explain', 'web')).stderr, CAUSE)
    for (const node of [manager, worker]) {
      await until('the problem to be listed', async () => {
        return /n2 at risk: .*read-only \(affects web\)/.test(await skeinOk(node, 'status'))
      })
    }
    await skeinOk(manager, ...update, '0')
    await untilCheck(0)

    const file = join(swarm.directory, 'stack.yml')
    writeFileSync(file, STACK)
    t.regex((await skein(manager, 'stack', 'deploy', '--detach', '-c', file, 'shop')).stderr, CAUSE)
    const create = ['service', 'create', ...flags, '--replicas', '0', '--limit-cpu', '1', IMAGE]
    t.regex((await docker(manager, ...create)).stderr, CAUSE)
  },
)
