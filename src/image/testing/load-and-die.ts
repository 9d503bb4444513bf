/**
 * A program for the crash test that loads an archive and kills itself while the layer is being
 * unpacked. Usage: `load-and-die.ts DIRECTORY ARCHIVE`.
 */
import { createReadStream, existsSync, readdirSync } from 'node:fs'
import { systemClock } from '../../base/clock.ts'
import { silentLogger } from '../../base/log.ts'
import { systemRandom } from '../../base/random.ts'
import { ImageStore } from '../image-store.ts'

const [directory = '', archive = ''] = process.argv.slice(2)
const components = { clock: systemClock, log: silentLogger, random: systemRandom }
const store = await ImageStore.open(components, { directory })

function killMidUnpack(): void {
  const layers = `${directory}/layers`
  const partialLayer = readdirSync(layers).find((name) => name.startsWith('new-'))
  if (partialLayer !== undefined && existsSync(`${layers}/${partialLayer}/diff/large`)) {
    process.kill(process.pid, 'SIGKILL')
  }
  systemClock.after(1, killMidUnpack)
}

killMidUnpack()
for await (const line of store.load(createReadStream(archive))) process.stdout.write(`${line}\n`)
process.exit(0)
