/**
 * A program for the crash test that loads an archive, or fetches its image from another store,
 * until it is killed. Usage: `run-until-killed.ts load|fetch DIRECTORY SEED ARCHIVE`, where SEED is
 * the directory of the other store. It prints `ready`, and then `done` with the number of bytes
 * fetched if it finishes.
 */
import { createReadStream } from 'node:fs'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { ImageStore } from '../image-store.ts'
import { PeerNetwork } from './peer-network.ts'

const [action = '', directory = '', seed = '', archive = ''] = process.argv.slice(2)
const network = new PeerNetwork()
const open = (name: string, path: string): Promise<ImageStore> => {
  const system = { clock: systemClock, log: silentLogger, random: systemRandom }
  return ImageStore.open({ ...system, peers: network.node(name) }, { directory: path })
}
await open('seed', seed)
const store = await open('store', directory)
process.stdout.write('ready\n')
if (action === 'fetch') await store.ensure('app:1')
else for await (const line of store.load(createReadStream(archive))) void line
process.stdout.write(`done ${network.totalBytes}\n`)
process.exit(0)
