/** Which volume a backup chooses, and what an interrupted backup leaves behind. */
import { spawnSync } from 'node:child_process'
import test from 'ava'
import type { NodeVolumeJson } from '../api/volumes/node-inventory.ts'
import { RANKS, type VolumeFact } from '../api/volumes/volume-facts.ts'
import { locateVolume } from '../api/volumes/volume-locations.ts'
import { errorText } from '../base/errors.ts'
import { tarEnd, tarMember } from '../formats/tar/tar-writer.ts'
import type { StoreView } from '../store/view.ts'
import { checkedArchive } from './client/checked-archive.ts'
import { chooseSource, commandBuilder, warnIfLiveElsewhere } from './commands/volume-locations.ts'

const HOUR_MS = 3_600_000
const PLAIN: NodeVolumeJson = { Name: 'v', Labels: {}, Containers: [], Services: [] }
const COPY = { ...PLAIN, Copy: { NodeID: 'a', CopiedAt: new Date(0).toISOString() } }

/** Every node is named after its ID. `down` is down, and `gone` has been removed. */
const STORE = {
  get: (_table: string, id: string) =>
    id === 'gone'
      ? undefined
      : { description: { hostname: id }, status: { state: id === 'down' ? 'down' : 'ready' } },
} as Pick<StoreView, 'get'>

function used(nodeId: string, rank: number = RANKS.current): VolumeFact {
  return { name: 'v', nodeId, type: 'used', rank }
}

/** Returns the choice of the manager `self`, as its node and role, or the refusal. */
function choose(disk: NodeVolumeJson | undefined, ...facts: VolumeFact[]): string {
  const Locations = locateVolume(STORE, { name: 'v', facts, disks: new Map([['self', disk]]) })
  const own = Locations.find(({ NodeID }) => NodeID === 'self')
  const live = Locations.filter(({ Role }) => Role === 'live')
  const locations = { NodeID: 'self', IsManager: true, IsCurrent: true, Locations, own, live }
  try {
    const source = chooseSource(locations, commandBuilder('backup', ['v']), 2 * HOUR_MS)
    return `${source?.Node} ${source?.Role}`
  } catch (error) {
    return errorText(error)
  }
}

test('of several live volumes, the local one is saved, and otherwise the user chooses', (t) => {
  t.is(choose(PLAIN, used('a'), used('self')), 'self live')
  t.deepEqual(choose(undefined, used('a'), used('b')).split('\n'), [
    'volume v: nodes a, b each have a live volume of this name',
    'To save the live volume on a, run: skein volume backup --node a v',
    'To save the live volume on b, run: skein volume backup --node b v',
  ])
})

test('a restore next to the live volume names a command that can work', async (t) => {
  const advice = async (...nodeIds: string[]): Promise<string> => {
    const facts = nodeIds.map((id) => used(id))
    const located = locateVolume(STORE, { name: 'v', facts, disks: new Map() })
    const Locations = located.map((location) => ({ ...location, Services: ['db'] }))
    const errors: string[] = []
    const context = {
      client: { request: () => Promise.resolve({ NodeID: 'b', Locations }) },
      console: { writeError: (text: string) => errors.push(text) },
    }
    await warnIfLiveElsewhere(context, { node: 'b', name: 'v' }, commandBuilder('restore', ['v']))
    return errors.join('').trim().replace(/.*\n/, '')
  }
  const accept =
    'If a task is waiting for it, run on a manager after the restore: skein service accept-volumes --node b db'
  t.is(await advice('a'), 'To restore it, run on a manager: skein volume restore --node a v')
  t.is(await advice('down'), `Node down is down. ${accept}`)
  t.is(await advice('a', 'down'), `Node down is down. ${accept}`)
  t.is(await advice('gone'), `Node gone has left the swarm. ${accept}`)
})

test('data that a service no longer uses is not mistaken for its volume', (t) => {
  const abandoned: VolumeFact = { name: 'v', nodeId: 'self', type: 'abandoned' }
  t.is(choose(PLAIN, used('a'), abandoned), 'a live')
  t.is(choose(PLAIN, used('a'), used('self', RANKS.scaledDown)), 'a live')
  t.is(choose(PLAIN, used('a'), used('self', RANKS.written)), 'a live')
  t.is(choose(COPY, used('a', RANKS.finished), used('self', RANKS.finished)), 'a live')
})

test('a local volume that belongs to no service is saved as before', (t) => {
  t.is(choose(PLAIN), 'self standalone')
  t.is(choose({ ...PLAIN, Containers: ['web'] }, used('a')), 'self standalone')
  t.is(choose(PLAIN, used('a', RANKS.finished)), 'self standalone')
  t.is(choose(COPY), 'self copy')
})

test('a copy is offered, but not saved, if the live node is down or gone', (t) => {
  t.deepEqual(choose(COPY, used('down')).split('\n'), [
    'volume v: the live volume is on node down, which is down',
    'To save a copy made 2 hours ago on self, run: skein volume backup --node self v',
  ])
  t.regex(choose(undefined, used('gone')), /has left the swarm; no copy is available$/)
})

test('tar rejects a backup wherever it broke off', async (t) => {
  const archive = Buffer.concat([
    tarMember({ path: 'short' }, Buffer.from('text')),
    tarMember({ path: 'long'.repeat(30) }, Buffer.alloc(1024, 1)),
    tarEnd(),
  ])
  for (let length = 256; length <= archive.length - tarEnd().length + 256; length += 256) {
    const chunks: Uint8Array[] = []
    await t.throwsAsync(async () => {
      const source = ReadableStream.from([archive.subarray(0, length)])
      for await (const chunk of checkedArchive(source, () => {})) chunks.push(chunk)
    })
    const { status } = spawnSync('tar', ['-t'], { input: Buffer.concat(chunks) })
    t.is(status, 2, `after ${length} bytes`)
  }
})
