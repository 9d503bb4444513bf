/** Runs `skein deploy` and `skein build` with a real Docker, once for each of its image stores. */
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import {
  SKEIN,
  api,
  run,
  skeinOk,
  until,
  type CommandResult,
} from '../../scripts/daemon-process.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { buildTar, dockerArchive } from '../../src/image/testing/image-fixtures.ts'
import { busyboxLayer, inspect, processesWith, runIn, sourceFolder } from '../builds/fixture.ts'
import { missingBuilders, startDocker, type TestDocker } from '../harness/builders.ts'
import { earlierRelease } from '../harness/releases.ts'
import { TestSwarm } from '../harness/swarm.ts'

const STORES = ['classic', 'containerd'] as const
const FOREIGN = 's390x'
const NATIVE = process.arch === 'x64' ? 'amd64' : process.arch

const missing = missingBuilders ?? firstMissing('docker', 'buildah')
const dockerTest = testUnless(missing).serial
const cleanup = new AsyncDisposableStack()
const swarm = cleanup.use(new TestSwarm(2, 172))
const node = swarm.node(0)
const host = `unix://${node.socket}`
const dockers = new Map<string, TestDocker>()

test.before(async () => {
  if (missing !== undefined) return
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
})

test.after.always(() => cleanup.disposeAsync())

async function dockerWith(store: (typeof STORES)[number]): Promise<TestDocker> {
  const docker = dockers.get(store) ?? cleanup.use(await startDocker(store))
  dockers.set(store, docker)
  return docker
}

type Computer = Pick<TestDocker, 'env'>

function skein({ env }: Computer, ...args: readonly string[]): Promise<CommandResult> {
  return run(SKEIN, ['--host', host, ...args], { env })
}

async function ok(computer: Computer, ...args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await skein(computer, ...args)
  if (code !== 0) throw new Error(`skein ${args.join(' ')}: exit ${code}\n${stdout}${stderr}`)
  return stdout
}

/** Returns the size of a command's last upload. */
function sentBytes(output: string): number {
  const [, size, unit = ''] = [...output.matchAll(/swarm lacks: ([\d.]+)(\w+)/g)].at(-1) ?? []
  return Number(size) * 1000 ** ['B', 'kB', 'MB'].indexOf(unit)
}

const PROJECT = {
  'compose.yaml': `
services:
  web:
    build:
      context: web
      args: {BASE: "\${COMPOSE_PROJECT_NAME}-base"}
      secrets: [token, {source: word, target: renamed}]
      additional_contexts: {extra: ./extra, sibling: "service:base"}
    stop_grace_period: 1s
    deploy: {mode: global, update_config: {monitor: 1ms, parallelism: 2}}
  base:
    build: {context: extra, dockerfile_inline: "FROM hello:1\\nRUN echo base >/base"}
    deploy: {replicas: 0}
secrets:
  token: {file: "a,token"}
  word: {environment: WORD}`,
  '.env': 'WORD=word',
  'a,token': 'token\n',
  'extra/note': 'note\n',
  'web/Dockerfile': `ARG BASE
FROM $BASE
COPY --from=extra note /
COPY --from=sibling /base /copied
RUN --mount=type=secret,id=token --mount=type=secret,id=renamed <<END
cat /base /copied /note /run/secrets/token /run/secrets/renamed >/all
END
COPY --link app /app`,
}

for (const store of STORES) {
  dockerTest(
    `${store}: deploy sends only what has changed, and a second run restarts nothing`,
    async (t) => {
      const docker = await dockerWith(store)
      const files = Array.from(
        { length: 400 },
        (_, index) => [`web/app/${index}`, randomBytes(250 * index)] as const,
      )
      const folder = sourceFolder(node, { ...PROJECT, ...Object.fromEntries(files) })
      const deploy = (): Promise<string> =>
        ok(docker, 'deploy', '-f', join(folder, 'compose.yaml'), store)
      const taskIds = async (): Promise<string[]> =>
        (await swarm.untilRunning(node, 2)).map(({ ID }) => ID).toSorted()
      t.teardown(() => skeinOk(node, 'stack', 'rm', store))

      const first = await deploy()
      t.regex(first, /^Building base\nUsing Docker .*\nTaking hello:1 from the swarm$/m)
      t.is(await runIn(node, `${store}-web`, 'cat /all'), 'base\nbase\nnote\ntoken\nword')
      t.is(await skeinOk(node, 'secret', 'ls', '--quiet'), '')
      const before = await taskIds()

      const second = await deploy()
      t.regex(second, /^No changes\.$/m)
      t.deepEqual(await taskIds(), before)

      sourceFolder(node, { 'web/app/7': 'changed' }, folder)
      const third = await deploy()
      t.is(
        await runIn(swarm.node(1), (await inspect(node, `${store}-web`)).Id, 'cat /app/7'),
        'changed',
      )
      t.log('bytes sent:', [first, second, third].map(sentBytes).join(', '))
      t.true(sentBytes(second) < 10_000)
      t.true(sentBytes(third) < sentBytes(first) / 100)
      t.is(await docker.ok('images', '--format', '{{.Repository}}'), 'skein.invalid/base')
    },
  )

  dockerTest(
    `${store}: an image is built for several platforms, or only for another one`,
    async (t) => {
      const docker = await dockerWith(store)
      const build = (tag: string, platforms: string, Dockerfile: string): Promise<string> =>
        ok(
          docker,
          'build',
          '-q',
          '--builder=docker',
          '--pull',
          '-t',
          tag,
          '--platform',
          platforms,
          sourceFolder(node, { Dockerfile }),
        )
      const cross = `FROM --platform=$BUILDPLATFORM hello:1 AS native
      ARG TARGETARCH
      RUN echo $TARGETARCH >/arch
      FROM scratch
      COPY --from=native / /`
      const id = await build('both', `${FOREIGN},${NATIVE}`, cross)
      t.is(id, `${(await inspect(node, 'both')).Id}\n`)
      t.is(await runIn(node, 'both', 'cat /arch'), `${NATIVE}\n`)
      const resolved = await api(node.socket, 'GET', '/distribution/both/json')
      t.like(resolved, { Platforms: [{ architecture: FOREIGN }, { architecture: NATIVE }] })
      await build('both', `${FOREIGN},${NATIVE}`, cross)
      t.deepEqual(await api(node.socket, 'GET', '/distribution/both/json'), resolved)

      await build('foreign', FOREIGN, 'FROM both\nENV A=1')
      t.like(await inspect(node, 'foreign'), { Architecture: FOREIGN })
      await t.notThrowsAsync(build('others', `${FOREIGN},arm64`, cross))
      await t.throwsAsync(build('none', FOREIGN, 'FROM hello:1'), {
        message: /the swarm lacks a base image/,
      })
    },
  )
}

dockerTest(
  'a base image in Docker is sent, even if a layer is repeated or overwrites its files',
  async (t) => {
    const docker = await dockerWith('containerd')
    const twice = buildTar(['old', 'new'].map((content) => ({ path: 'file', content })))
    const folder = sourceFolder(node, {
      'base.tar': dockerArchive(['private:1'], [busyboxLayer(), twice, busyboxLayer()]),
      Containerfile: 'FROM private:1\nENV A=1',
    })
    await docker.ok('load', '--input', join(folder, 'base.tar'))
    const id = await ok(docker, 'build', '-q', '--builder=docker', folder)
    t.is(await runIn(node, id.trim(), 'cat /file'), 'new')
  },
)

dockerTest('a build can come from a Git repository, and use an SSH key and a cache', async (t) => {
  const docker = await dockerWith('classic')
  const folder = sourceFolder(node, {
    'app/ci/Dockerfile':
      'FROM base\nRUN --mount=type=ssh,required test -S $SSH_AUTH_SOCK && echo git >/from',
    'compose.yaml': `services:
      app:
        deploy: {replicas: 0}
        build: {context: "git://127.0.0.1/app#main", dockerfile: ci/Dockerfile, ssh: [default=key],
          cache_from: ["127.0.0.1:1/cache"], additional_contexts: ["base=docker-image://hello:1"]}`,
  })
  const script = `cd "$0/app"; ssh-keygen -q -t ed25519 -N '' -f ../key; git init -qb main; git add .
    git -c user.name=test -c user.email=test@example.org commit -qm first`
  t.like(await run('sh', ['-ec', script, folder]), { code: 0 })
  const serve = [
    'git',
    'daemon',
    '--verbose',
    '--export-all',
    '--listen=127.0.0.1',
    `--base-path=${folder}`,
  ]
  const server = spawn('env', [...docker.prefix, ...serve])
  t.teardown(() => void server.kill())
  await once(server.stderr, 'data')
  t.regex(await ok(docker, 'deploy', '-f', join(folder, 'compose.yaml'), 'git'), /importing cache/)
  t.is(await runIn(node, 'git-app', 'cat /from'), 'git\n')
})

dockerTest("the swarm's images can be pinned to a digest, and mounted", async (t) => {
  const [pinned] = (await inspect(node, 'hello:1')).RepoDigests
  const Dockerfile = `FROM ${pinned}\nRUN --mount=from=hello:1,target=/m test -e /m/bin/busybox`
  const folder = sourceFolder(node, { Dockerfile })
  await t.notThrowsAsync(ok(await dockerWith('classic'), 'build', '--builder=docker', folder))
})

dockerTest('a layer that only another node has is not sent', async (t) => {
  const docker = await dockerWith('classic')
  const folder = sourceFolder(node, {
    Dockerfile: 'FROM scratch\nCOPY a /',
    a: randomBytes(1_000_000),
  })
  const args = ['build', '--builder=docker', folder]
  const first = await run(SKEIN, ['--host', `unix://${swarm.node(1).socket}`, ...args], docker)
  t.true(sentBytes(first.stdout) >= 1_000_000, first.stderr)
  t.true(sentBytes(await ok(docker, ...args)) < 10_000)
})

for (const [release, expected] of [
  ['0.2.0', /too old to receive a build from Docker/],
  ['0.3.0', /^Successfully built app/m],
  ['0.4.0', /^Successfully built app/m],
] as const) {
  const program = earlierRelease(release)
  testUnless(missing ?? ('need' in program ? program : undefined)).serial(
    `Docker builds for a node on ${release}, or says why not`,
    async (t) => {
      await using old = new TestSwarm(1, 173, 'need' in program ? [] : [{ program }])
      await old.start()
      await old.loadImage()
      const folder = sourceFolder(node, { Dockerfile: 'FROM hello:1\nRUN echo >/a' })
      const args = [
        '--host',
        `unix://${old.node(0).socket}`,
        'build',
        '--builder=docker',
        '--tag=app',
        folder,
      ]
      const { stdout, stderr } = await run(SKEIN, args, await dockerWith('classic'))
      t.regex(stdout + stderr, expected)
    },
  )
}

const hasEmulator = existsSync(`/proc/sys/fs/binfmt_misc/qemu-${FOREIGN}`)

testUnless(
  missing ?? (hasEmulator ? { need: 'no-emulator', reason: 'QEMU is set up' } : undefined),
).serial('a missing emulator is reported before the build', async (t) => {
  const folder = sourceFolder(node, { Dockerfile: 'FROM scratch\nRUN true' })
  const { stderr } = await skein(
    await dockerWith('classic'),
    'build',
    '--builder=docker',
    '--platform',
    FOREIGN,
    folder,
  )
  t.regex(stderr, /Docker has no emulator for RUN steps on linux\/s390x/)
})

dockerTest('a failed or cancelled build leaves nothing behind', async (t) => {
  const docker = await dockerWith('classic')
  const env = { ...docker.env, TMPDIR: sourceFolder(node, {}) }
  const build = (step: string): string[] => [
    'build',
    '-q',
    '--builder=docker',
    sourceFolder(node, { Dockerfile: `FROM hello:1\nRUN ${step}` }),
  ]
  const failed = await skein({ env }, ...build('exit 3'))
  t.like(failed, { code: 1, stdout: '' })
  t.regex(failed.stderr, /exit code: 3/)

  const step = `sleep 9${process.pid}`
  const child = spawn(SKEIN, ['--host', host, ...build(step)], {
    env: { ...process.env, ...env },
    stdio: 'ignore',
  })
  await until('the step to start', () => Promise.resolve(processesWith(step).length > 0))
  child.kill('SIGINT')
  t.deepEqual(await once(child, 'exit'), [130, null])
  await until('the step to end', () => Promise.resolve(processesWith(step).length === 0))
  t.deepEqual(
    readdirSync(env.TMPDIR).filter((name) => name.startsWith('skein-build')),
    [],
  )
})

dockerTest(
  'the node builds if docker points to it, or to a daemon that is not running',
  async (t) => {
    const { env } = await dockerWith('classic')
    const folder = sourceFolder(node, { Dockerfile: 'FROM hello:1\nENV A=1' })
    const build = (DOCKER_HOST: string): Promise<string> =>
      ok({ env: { ...env, DOCKER_HOST } }, 'build', '--builder=auto', folder)
    t.regex(
      await build(host),
      /^Using the node's builder, because the docker command points to a Skein/,
    )
    t.regex(
      await build(`unix://${folder}/none`),
      /^Using the node's .* Is the docker daemon running/,
    )
  },
)

dockerTest(
  'docker compose build and docker build say how to do without the BuildKit image',
  async (t) => {
    const env: TestDocker['env'] = { ...(await dockerWith('classic')).env, DOCKER_HOST: host }
    const program = env['SKEIN_DOCKER'] ?? ''
    const folder = sourceFolder(node, {
      Dockerfile: 'FROM hello:1\nENV A=1',
      'compose.yaml': 'services: {web: {build: .}}',
    })
    for (const args of [
      ['compose', '--project-directory', folder, 'build'],
      ['build', folder],
    ]) {
      t.regex((await run(program, args, { env })).stderr, /set DOCKER_BUILDKIT=0/)
      t.like(await run(program, args, { env: { ...env, DOCKER_BUILDKIT: '0' } }), { code: 0 })
    }
  },
)

dockerTest('a deploy key builds with Docker, but only under the names of its stack', async (t) => {
  const { env } = await dockerWith('classic')
  const grants = ['--stack', 'keyed', '--allow', 'image=hello']
  const SKEIN_KEY = await skeinOk(node, 'key', 'create', 'ci', ...grants)
  t.teardown(() => skeinOk(node, 'stack', 'rm', 'keyed'))
  const deploy = (settings: string): Promise<CommandResult> => {
    const compose = `services: {web: {build: ., stop_grace_period: 1s, ${settings}}}`
    const files = { 'compose.yaml': compose, Dockerfile: 'FROM hello:1\nRUN echo built >/file' }
    const file = join(sourceFolder(node, files), 'compose.yaml')
    return run(SKEIN, ['deploy', '-f', file, 'keyed'], { env: { ...env, SKEIN_KEY } })
  }
  const { code, stderr } = await deploy('deploy: {update_config: {monitor: 1ms}}')
  t.is(code, 0, stderr)
  t.is(await runIn(node, 'keyed-web', 'cat /file'), 'built\n')
  const taken = await deploy('image: "hello:2"')
  t.regex(taken.stdout + taken.stderr, /may not store images as hello/)
})

dockerTest(
  "a policy that requires signatures admits Docker's image only with --sign",
  async (t) => {
    const folder = sourceFolder(node, {
      Dockerfile: 'FROM hello:1\nENV SIGNED=1',
      'compose.yaml': 'services: {web: {build: .}}',
      'policy.yml': 'admission: {signatures: enforce}',
    })
    const env = { ...(await dockerWith('classic')).env, SKEIN_TRUST_DIR: join(folder, 'trust') }
    await ok({ env }, 'trust', 'init', '--new-root-keys=1', '--threshold=1')
    await ok({ env }, 'policy', 'apply', join(folder, 'policy.yml'))
    const deploy = ['deploy', '-f', join(folder, 'compose.yaml'), 'shop']
    const refused = await skein({ env }, ...deploy)
    t.is(refused.code, 1)
    t.regex(refused.stderr, /shop-web.* sign/)
    t.regex(await ok({ env }, ...deploy, '--sign'), /^Creating service shop_web/m)
  },
)
