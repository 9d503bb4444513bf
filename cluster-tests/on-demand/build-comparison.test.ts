/**
 * Builds each Dockerfile in `constructs.txt` with BuildKit, and through Skein with the installed
 * Buildah and with Debian 13's. Skein must give the same files and settings, or refuse the build.
 * Set BUILDKIT_RESULTS to a directory to keep BuildKit's results between runs.
 */
import { execFileSync, spawn } from 'node:child_process'
import { hash } from 'node:crypto'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import ava from 'ava'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { findBuildah } from '../../src/features/builds/buildah/installation.ts'
import { BUILD_ARGS, CONTEXT, SERVER, baseArchives } from '../builds/construct-inputs.ts'
import { docker as dockerOn, dockerOk, sourceFolder } from '../builds/fixture.ts'
import { imageContents, type ImageContents } from '../builds/image-contents.ts'
import { WITH_NEW_BUILDAH, missingBuilders, startDocker } from '../harness/builders.ts'
import type { TestDocker } from '../harness/builders.ts'
import { TestSwarm } from '../harness/swarm.ts'

const test = testUnless(missingBuilders ?? firstMissing('buildah', 'docker')).serial

const CONSTRUCTS = join(import.meta.dirname, '../builds/testdata/constructs.txt')

interface Builders {
  readonly docker: TestDocker
  readonly swarm: TestSwarm
  /** The version of Buildah on each node. */
  readonly versions: readonly string[]
}

const resources = new AsyncDisposableStack()
let started: Promise<Builders> | undefined
ava.after.always(() => resources.disposeAsync())

function contextWith(swarm: TestSwarm, dockerfile: string): string {
  const folder = sourceFolder(swarm.node(0), { Dockerfile: dockerfile })
  execFileSync('tar', ['-x', '-C', folder], { input: CONTEXT })
  return folder
}

async function startBuilders(): Promise<Builders> {
  const docker = resources.use(await startDocker())
  const swarm = resources.use(new TestSwarm(2, 219, [{}, { wrapper: WITH_NEW_BUILDAH }]))
  await swarm.start()
  const httpd = ['busybox', 'httpd', '-f', '-p', SERVER, '-h', contextWith(swarm, '')]
  for (const prefix of [[], docker.prefix]) {
    resources.use(spawn('env', [...prefix, ...httpd], { stdio: 'ignore' }))
  }
  const file = join(swarm.directory, 'base.tar')
  for (const archive of baseArchives()) {
    writeFileSync(file, archive)
    await docker.ok('load', '-i', file)
    for (const index of [0, 1]) await dockerOk(swarm.node(index), 'load', '-i', file)
  }
  const { version } = await findBuildah()
  return { docker, swarm, versions: [version.split('.', 2).join('.'), '1.39'] }
}

async function buildWithBuildKit(
  { docker, swarm }: Builders,
  folder: string,
): Promise<ImageContents> {
  const inputs = [readFileSync(join(folder, 'Dockerfile')), CONTEXT, ...baseArchives()]
  const key = hash('sha256', Buffer.concat([...inputs, Buffer.from(BUILD_ARGS.join())]))
  const file = join(process.env['BUILDKIT_RESULTS'] ?? swarm.directory, `${key}.tar`)
  if (!existsSync(file)) {
    await docker.ok('buildx', 'build', '--network=host', '-t', 'built', ...BUILD_ARGS, folder)
    await docker.ok('save', '-o', file, 'built')
  }
  return imageContents(readFileSync(file))
}

async function differencesOn(node: Daemon, expected: ImageContents): Promise<string[]> {
  const file = `${node.dataDirectory}.tar`
  await dockerOk(node, 'save', '-o', file, 'built')
  const actual = imageContents(readFileSync(file))
  return Object.keys({ ...expected, ...actual })
    .filter((key) => actual[key] !== expected[key])
    .map((key) => `${key} is ${actual[key]} instead of ${expected[key]}`)
}

for (const section of readFileSync(CONSTRUCTS, 'utf8').split(/^=== /m).slice(1)) {
  const [heading = '', ...lines] = section.split('\n')
  const [title = '', refusedBy = ''] = heading.split(' | refused by ')
  if (!section.includes(' AS first\n')) lines.unshift('FROM base:1 AS first')
  test(title, async (t) => {
    const builders = await (started ??= startBuilders())
    const folder = contextWith(builders.swarm, lines.join('\n'))
    const expected = await buildWithBuildKit(builders, folder)
    const problems = builders.versions.map(async (version, index) => {
      const node = builders.swarm.node(index)
      const { code, stderr } = await dockerOn(node, 'build', '-t', 'built', ...BUILD_ARGS, folder)
      if (refusedBy.includes(version)) {
        t.regex(stderr, /Dockerfile line \d+: .* --builder docker/)
        t.not(code, 0)
        return []
      }
      const found = code === 0 ? await differencesOn(node, expected) : [stderr]
      // Buildah examines its whole cache at every step.
      await dockerOk(node, 'builder', 'prune', '--all', '--force')
      return found.map((problem) => `Buildah ${version}: ${problem}`)
    })
    t.deepEqual((await Promise.all(problems)).flat(), [])
  })
}

test('a new directory that lacks only the setgid bit causes a warning', async (t) => {
  const { swarm } = await (started ??= startBuilders())
  const folder = contextWith(swarm, 'FROM base:1\nRUN mkdir -m 2775 /a\nUSER app\nWORKDIR /a/b')
  t.regex(
    await dockerOk(swarm.node(0), 'build', folder),
    /Warning\] Dockerfile line 4: .*setgid bit/,
  )
})
