/**
 * Replays recorded docker CLI requests against an in-process API server, as `npm run compare` does
 * against daemons. It covers only the commands whose responses do not depend on tasks, membership
 * changes or image contents.
 */
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { systemClock } from '../../src/base/clock.ts'
import { silentLogger } from '../../src/base/log.ts'
import { seededRandom } from '../../src/base/random.ts'
import { NodeLocalNetworks } from '../../src/network/local/local-networks.ts'
import { createService } from './client.ts'
import { readRecordings } from './recordings.ts'
import { replay } from './replay.ts'
import { recordingNumber } from './sequences.ts'
import { Translation } from './translation.ts'
import { send } from '../../src/api/testing/client.ts'
import { DESCRIPTION, startFixture } from '../../src/api/testing/fixture.ts'

/** The description that the recorded nodes reported. */
const NODE = {
  ...DESCRIPTION,
  hostname: 'vm',
  executor: { ...DESCRIPTION.executor, name: 'crun', isolation: 'container' as const },
}
/** The worker that the recorded swarm had by command 231. */
const WORKER = 'i2xc5x2q7eip6zp1lxpdm8bcv'

const range = (first: number, last: number) =>
  Array.from({ length: last - first + 1 }, (_, index) => first + index)

const REPLAYED = new Set([
  ...range(0, 6),
  ...range(93, 95),
  ...range(98, 103),
  ...range(200, 213),
  ...range(231, 240),
  ...[250, 253, 255, 258, 259, 260, 272, 273, 274],
  ...range(301, 321),
  ...[325, 330, 331, 332, 334, 335, 336, 355, 356, 358, 360, 361, 407, 411, 412, 413],
  ...[500, 506, 508, 510, 512, 513, 514, 515, 521, 522, 530],
  ...[600, 601, 602, ...range(604, 618)],
])

/** Without the addon, networks are stored but no bridge is created. */
function openLocalNetworks(dataDirectory: string): Promise<NodeLocalNetworks> {
  const native = { type: 'absent', reason: 'a test' } as const
  const base = { clock: systemClock, random: seededRandom(1), log: silentLogger }
  const host = { native, enableForwarding: () => Promise.resolve(false), swarmRanges: () => [] }
  return NodeLocalNetworks.open({ ...base, ...host }, { dataDirectory })
}

test('recorded commands get the same responses, apart from intentional differences', async (t) => {
  using directory = mkdtempDisposableSync(join(tmpdir(), 'skein-networks-'))
  await using localNetworks = await openLocalNetworks(directory.path)
  const fixture = await startFixture({ describe: () => NODE, localNetworks })
  t.teardown(() => fixture.close())
  for (const name of ['bb:1', 'bb:2'].flatMap((tag) => [tag, `127.0.0.1:5000/lab/${tag}`])) {
    fixture.images.add(name)
  }
  const translation = new Translation(new Map())
  const { socketPath } = fixture
  const responder = {
    translation,
    socketOf: () => socketPath,
    joinToken: () => Promise.resolve(''),
    generateEvents: () => Promise.resolve(),
  }
  const { headers } = await send(socketPath, { path: '/_ping' })
  for (const name of ['api-version', 'docker-experimental', 'ostype', 'server']) {
    t.truthy(headers[name], name)
  }
  const differences: string[] = []
  for (const recording of readRecordings()) {
    const number = recordingNumber(recording.name)
    if (!REPLAYED.has(number)) continue
    if (number === 231) {
      const worker = { role: 'worker', host: '127.0.0.3', hostname: 'vm' } as const
      translation.set(WORKER, await fixture.swarm.addNode(worker))
    }
    if (number === 600) await createService(socketPath, 'rw')
    const { findings } = await replay(responder, recording)
    const unexplained = findings.filter(({ why }) => why === undefined)
    differences.push(...unexplained.map(({ text }) => `${recording.name}: ${text}`))
  }
  t.deepEqual(differences, [])
})
