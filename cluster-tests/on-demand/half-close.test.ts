/** Waits in real time to check that half-closed connections survive a slow response. */
import { testRequiring } from '../../src/base/testing/needs.ts'
import { until } from '../../scripts/daemon-process.ts'
import { startEngine } from '../docker-comparison/engines.ts'
import { HOST_ADDRESS } from '../docker-comparison/machine.ts'
import { IMAGE } from '../harness/swarm.ts'
import { testCasesInGuest } from '../ipvs/case-tests.ts'
import { SLOW_RESPONSE_CASE } from '../ipvs/half-close-case.ts'

/** Reads a request to its end, and responds after the number of seconds that it names. */
const SERVER = ['nc', '-ll', '-p', '9', '-e', 'sh', '-c', 'sleep "$(cat)"; echo response']

testRequiring('docker', 'root', 'busybox', 'namespaces', 'nftables').serial(
  'half-closed connections to services and containers survive 70 s of silence (long)',
  async (t) => {
    t.timeout(300_000)
    await using resources = new AsyncDisposableStack()
    const engine = await startEngine('skein', { swarm: true }, resources)
    await engine.ok('network', 'create', '--driver', 'overlay', '--attachable', 'shared')
    const service = ['--name', 'slow', '--network', 'shared', '--publish', '9001:9']
    await engine.ok('service', 'create', '--detach', ...service, IMAGE, ...SERVER)
    await engine.ok('run', '--detach', '--publish', '9002:9', IMAGE, ...SERVER)
    await engine.ok('run', '--detach', '--name', 'client', '--network', 'shared', IMAGE)
    // The kernel serves the host's address, and the userspace proxy serves loopback.
    const clients = [
      'docker exec -i client nc slow 9',
      ...[HOST_ADDRESS, '127.0.0.1'].flatMap((host) =>
        [9001, 9002].map((port) => `busybox nc ${host} ${port}`),
      ),
    ]
    const request = (seconds: number): Promise<string[]> =>
      Promise.all(
        clients.map(async (client) => {
          const { stdout } = await engine.shell(
            `echo ${seconds} | timeout ${seconds + 20} ${client}`,
          )
          return `${client}: ${stdout.trim()}`
        }),
      )
    await until('the servers', async () =>
      (await request(0)).every((line) => line.endsWith('response')),
    )
    t.deepEqual(
      await request(70),
      clients.map((client) => `${client}: response`),
    )
  },
)

testCasesInGuest({ tier: 'qemu', program: 'run-slow-response.ts' }, [SLOW_RESPONSE_CASE])
