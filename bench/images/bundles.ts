/** Measures a bundle for a small update, against the full bundle and a compressed archive. */
import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { TestSwarm } from '../../cluster-tests/harness/swarm.ts'
import { ROOT, skeinOk } from '../../scripts/daemon-process.ts'
import { HELP, parseCommandLine } from '../../scripts/usage.ts'
import { sizeText } from '../../src/formats/size-text.ts'
import { dockerArchive } from '../../src/image/testing/image-fixtures.ts'
import { progress, record, recordEnvironment } from '../session.ts'
import { markdownTable } from '../statistics.ts'

const USAGE = `Usage: npm run bench:bundles

Create and apply a full bundle and two updates, and compare their sizes. Requires tar and zstd.

  -h, --help  Show this help
`

const SUBNET = 192
const UPDATE_FRACTION_MAX = 0.02
const PACKAGES = ['zod', 'yaml', 'pino']

function tar(directory: string, ...options: readonly string[]): Buffer {
  const args = ['--create', '--sort=name', '--numeric-owner', ...options, '-C', directory, '.']
  return execFileSync('tar', args, { maxBuffer: 2 ** 30 })
}

/** Returns a layer with this machine's Node.js. */
function baseLayer(directory: string): Buffer {
  cpSync(process.execPath, join(directory, 'base/usr/local/bin/node'))
  return tar(join(directory, 'base'))
}

/** Each version changes one line, and gives every file a new time, as a rebuild does. */
function appLayer(directory: string, version: number): Buffer {
  const app = join(directory, 'app/srv')
  mkdirSync(app, { recursive: true })
  for (const name of version === 1 ? PACKAGES : []) {
    cpSync(join(ROOT, 'node_modules', name), join(app, 'node_modules', name), { recursive: true })
  }
  const source = readFileSync(join(ROOT, 'src/client/connection.ts'), 'utf8')
  writeFileSync(join(app, 'app.ts'), `${source}\nconsole.log('version ${version}')\n`)
  return tar(join(directory, 'app'), `--mtime=@${1_700_000_000 + version * 86_400}`)
}

async function timed(work: Promise<unknown>): Promise<number> {
  const startMs = performance.now()
  await work
  return Math.round(performance.now() - startMs)
}

async function main(): Promise<void> {
  parseCommandLine(USAGE, { options: { help: HELP } })
  await using swarm = new TestSwarm(2, SUBNET)
  const onSignal = (): void => void swarm[Symbol.asyncDispose]().finally(() => process.exit(130))
  process.once('SIGINT', onSignal).once('SIGTERM', onSignal)
  await swarm.start()
  await recordEnvironment([])
  const [laptop, site] = [swarm.node(0), swarm.node(1)]
  const path = (name: string): string => join(swarm.directory, name)
  for (const node of [laptop, site]) await skeinOk(node, 'swarm', 'init')
  const trust = ['--trust-dir', path('trust')]
  await skeinOk(laptop, 'trust', 'init', ...trust)
  await skeinOk(site, 'trust', 'init', '--root', path('trust/root.json'), ...trust)
  const base = baseLayer(swarm.directory)
  const sizes: number[] = []
  for (const version of [1, 2, 3]) {
    progress(`version ${version}`)
    const [image, bundle] = [`shop:${version}`, path(`${version}.skein`)]
    const layers = [base, appLayer(swarm.directory, version)]
    writeFileSync(path('image.tar'), dockerArchive([image], layers))
    await skeinOk(laptop, 'image', 'load', '--input', path('image.tar'))
    const stack = { name: 'shop', services: { web: { image, deploy: { replicas: 0 } } } }
    writeFileSync(path('stack.yml'), JSON.stringify(stack))
    const since = version === 1 ? [] : ['--since', path(`${version - 1}.skein`)]
    const options = ['-c', path('stack.yml'), '-o', bundle, ...since, ...trust]
    const createMs = await timed(skeinOk(laptop, 'bundle', 'create', ...options))
    const applyMs = await timed(skeinOk(site, 'bundle', 'apply', bundle))
    await skeinOk(site, 'image', 'inspect', image)
    sizes.push(statSync(bundle).size)
    record({ what: 'bundle', version, sizeBytes: sizes.at(-1), createMs, applyMs })
  }
  await skeinOk(laptop, 'image', 'save', '--output', path('saved.tar'), 'shop:2')
  execFileSync('zstd', ['--quiet', path('saved.tar')])
  const archive = statSync(path('saved.tar.zst')).size
  const [full = 0, update = 0, next = 0] = sizes
  const rows = Object.entries({
    '`image save` and `zstd` of the new image': archive,
    'Full bundle': full,
    'Update since the full bundle': update,
    'Update since that update': next,
  }).map(([label, size]) => {
    const shares = [full, archive].map((whole) => `${((100 * size) / whole).toFixed(2)}%`)
    return [label, sizeText(size), ...shares]
  })
  const heading = ['File', 'Size', 'Of the full bundle', 'Of the archive']
  process.stdout.write(`\n${markdownTable([heading, ...rows])}\n`)
  if (Math.max(update, next) > UPDATE_FRACTION_MAX * full) throw new Error('an update is too large')
}

await main()
