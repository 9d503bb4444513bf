/** Builds images with the real Buildah, through the docker CLI, Compose and docker-py. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { api, run, skeinOk } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { TestSwarm } from '../harness/swarm.ts'
import {
  CLASSIC,
  docker,
  dockerOk,
  inspect,
  leftovers,
  loadBase,
  runIn,
  sourceFolder,
} from './fixture.ts'

const NEEDS = ['root', 'overlays', 'busybox', 'buildah', 'docker'] as const
const test = testRequiring(...NEEDS).serial

const MULTI_STAGE = `
ARG BASE=missing
FROM unknown:1 AS unused
FROM \${BASE}:1 AS compile
ARG GREETING=hello
COPY . /source
VOLUME /source
WORKDIR /source
RUN --mount=source=name,target=mounted --mount=source=name,target=.dockerignore <<END
echo "$GREETING $(cat mounted)" > /greeting
echo > written
END

FROM registry.example:5000/base:1
COPY --link --from=1 /greeting /greeting
COPY --from=compile /source /source
COPY --from=compile --exclude=.* --exclude=n* /sou* /source/stage
COPY --exclude=* --exclude=!name . /source/context
HEALTHCHECK --start-interval=1s CMD cat /greeting
`

test('docker build makes a multi-stage image that runs, and repeats it from the cache', async (t) => {
  await using swarm = new TestSwarm(1, 201)
  await swarm.start()
  await swarm.form(1)
  const node = swarm.node(0)
  await loadBase(node, 'base:1', 'registry.example:5000/base:1')
  const folder = sourceFolder(node, {
    'docker/app.dockerfile': MULTI_STAGE,
    '.dockerignore': 'docker\nsecret\n',
    '.containerignore': 'name\n',
    name: 'world',
    secret: 'x',
  })
  const options = [
    '-f',
    join(folder, 'docker/app.dockerfile'),
    '--build-arg',
    'BASE=base',
    '--label',
    'a=$b "c"\nd',
  ]
  const idFile = join(swarm.directory, 'id')

  const log = await dockerOk(
    node,
    'build',
    ...options,
    '-t',
    'app:1',
    '-t',
    'shop/app',
    '--iidfile',
    idFile,
    folder,
  )
  t.regex(
    log,
    /FROM base:1 AS compile\n[^]*Successfully tagged app:1\nSuccessfully tagged shop\/app:latest\n$/,
  )
  t.notRegex(log, /Warning|SKEIN/)
  const image = await inspect(node, 'app:1')
  t.is(readFileSync(idFile, 'utf8'), image.Id)
  const events = [
    'events',
    `--until=${Date.now() / 1000}`,
    `--filter=image=${image.Id}`,
    '--format={{.Action}}',
  ]
  t.is(await dockerOk(node, ...events), 'create\ntag\ntag\n')
  t.is(image.Config.Labels['a'], '$b "c"\nd')
  t.deepEqual(image.Config.Healthcheck?.Test, ['CMD-SHELL', 'cat /greeting'])
  t.is(
    await runIn(node, 'shop/app', 'cat /greeting; cd /source; find . -type f | busybox sort'),
    'hello world\n./.containerignore\n./.dockerignore\n./context/name\n./name\n./stage/written\n./written\n',
  )

  t.is(await dockerOk(node, 'build', ...options, '-q', '-t', 'app:1', folder), `${image.Id}\n`)
  // The archive differs in a file's time, so Buildah runs and finds every step in its cache.
  const touched = sourceFolder(node, { name: 'world' }, folder)
  t.regex(
    await dockerOk(node, 'build', ...options, '-t', 'app:1', touched),
    /<<END\n--> Using cache/,
  )
  t.deepEqual((await inspect(node, 'app:1')).RepoDigests, image.RepoDigests)

  const failed = await docker(
    node,
    'build',
    '-t',
    'bad',
    sourceFolder(node, { Dockerfile: 'FROM base:1\n\nRUN echo why; exit 3' }),
  )
  t.not(failed.code, 0)
  t.regex(failed.output, /\nwhy\n[^]*Dockerfile line 3: RUN echo why; exit 3: exit code 3\n/)
  for (const [steps, reason] of [
    ['USER absent\nRUN true', /line 3: RUN true: unable to find user absent/],
    ['RUN ["absent"]', /line 2: RUN \["absent"\]: exit code/],
  ] as const) {
    const source = sourceFolder(node, { Dockerfile: `FROM base:1\n${steps}` })
    const { output } = await docker(node, 'build', source)
    t.regex(output, reason)
    t.notRegex(output, /SKEIN/)
  }
  t.deepEqual(leftovers(node), [])
  t.regex(await skeinOk(node, 'audit'), /app:1/)
})

test('the cache notices changed arguments, flags and mounted files (long)', async (t) => {
  await using swarm = new TestSwarm(1, 202)
  await swarm.start()
  const node = swarm.node(0)
  await loadBase(node, 'base:1')
  const build = async (dockerfile: string, data: string, ...options: string[]): Promise<string> =>
    await dockerOk(
      node,
      'build',
      '-t',
      'app',
      ...options,
      sourceFolder(node, { Dockerfile: dockerfile, data, other: dockerfile + options.join() }),
    )

  for (const [fallback, options, value] of [
    ['1', [], '1'],
    ['2', [], '2'],
    ['2', ['--build-arg', 'V=3'], '3'],
  ] as const) {
    await build(
      `FROM base:1\nARG V=${fallback}\nENV V="$V"\nWORKDIR /$V\nCOPY ["data", "/in-$V/"]`,
      '',
      ...options,
    )
    const { Config } = await inspect(node, 'app')
    t.true(Config.Env.includes(`V=${value}`))
    t.is(Config.WorkingDir, `/${value}`)
    t.is(await runIn(node, 'app', 'ls -d /in-*/*'), `/in-${value}/data\n`)
  }
  t.notRegex(await dockerOk(node, 'history', '--no-trunc', 'app'), /SKEIN/)

  for (const owner of ['5', '6']) {
    await build(`FROM base:1\nCOPY --chown=${owner} data /data`, '')
    t.is(await runIn(node, 'app', 'stat -c %u /data'), `${owner}\n`)
  }

  const mounts = `FROM base:1 AS first
COPY data /data
FROM base:1
RUN --mount=type=bind,source=data,target=/data cat /data > /from-context`
  const fromStage = `${mounts.replace(/RUN.*/, '')}RUN --mount=from=first,target=/m --mount=from=base:1,target=/b cat /m/data > /from-stage; ls /b/bin/sh`
  for (const data of ['one', 'two']) {
    await build(mounts, data)
    t.is(await runIn(node, 'app', 'cat /from-context'), data)
    await build(fromStage, data)
    t.is(await runIn(node, 'app', 'cat /from-stage'), data)
  }
  t.regex(await build(mounts, 'two', '--label', 'other=file'), /--> Using cache/)
  t.notRegex(await build(mounts, 'two', '--no-cache'), /Using cache/)
})

test('--target, the options of RUN steps, and Dockerfiles from Windows or standard input work (long)', async (t) => {
  await using swarm = new TestSwarm(1, 203)
  await swarm.start()
  const node = swarm.node(0)
  await loadBase(node, 'base:1')
  const [digest] = (await inspect(node, 'base:1')).RepoDigests
  const text = `FROM ${digest} AS Probe
ARG TARGETPLATFORM
RUN echo "for $TARGETPLATFORM"; cat /proc/self/oom_score_adj; \\
# A comment.
    ulimit -n; ip -o link | grep -c .; grep ' /dev/shm' /proc/mounts; \\
    busybox unshare --user true || true
FROM scratch
COPY --from=base:1 /bin/busybox /
`
  const windows = Buffer.from(`\uFEFF${text.replaceAll('\n', '\r\n')}`, 'utf16le')
  const folder = sourceFolder(node, { Dockerfile: windows })
  const log = await dockerOk(
    node,
    ...['build', '--target', 'probe', '--network', 'none', '--ulimit', 'nofile=99'],
    ...[
      '--shm-size',
      '1m',
      '--cpu-shares',
      '2',
      '--cpuset-cpus',
      '0',
      '--cache-from',
      'x',
      '--rm=false',
      folder,
    ],
  )
  t.regex(log, /\nfor linux\/\w+\n1000\n99\n1\n.*size=1024k/)
  // Buildah's own seccomp profile would allow this.
  t.regex(log, /\nunshare: .*Operation not permitted/)
  t.regex(log, /--cache-from is ignored[^]*--rm=false is ignored/)
  t.notRegex(log, /FROM scratch|not consumed/)
  t.regex(await dockerOk(node, 'build', folder), /FROM scratch\n.*COPY --from=base:1 /)

  const hosts = sourceFolder(node, { Dockerfile: 'FROM base:1\nRUN grep nas /etc/hosts' })
  t.regex(await dockerOk(node, 'build', '--add-host', 'nas:192.0.2.7', hosts), /192\.0\.2\.7\s+nas/)

  const script = `printf 'FROM base:1\\nCOPY . /all' | docker -H unix://${node.socket} build -t piped -f - ${folder}`
  const piped = await run('sh', ['-c', script], { env: CLASSIC })
  t.is(piped.code, 0, piped.stderr)
  t.is(await runIn(node, 'piped', 'ls -A /all'), 'Dockerfile\n')

  const hungry = sourceFolder(node, { Dockerfile: 'FROM base:1\nRUN tail /dev/zero' })
  const killed = await docker(node, 'build', '--memory', '32m', '--memory-swap', '32m', hungry)
  t.regex(killed.output, /line 2: RUN tail \/dev\/zero: exit code 137; .* out of memory/)
  t.deepEqual(leftovers(node), [])
})

testRequiring(...NEEDS, 'compose-2').serial(
  'Compose builds several services and runs them (long)',
  async (t) => {
    await using swarm = new TestSwarm(1, 204)
    await swarm.start()
    const node = swarm.node(0)
    await loadBase(node, 'base:1')
    const service = (name: string): string =>
      `  ${name}: { build: { context: ., args: { NAME: ${name} } }, network_mode: none }`
    const folder = sourceFolder(node, {
      'compose.yaml': ['name: shop', 'services:', service('web'), service('db')].join('\n'),
      Dockerfile:
        'FROM base:1\nARG NAME\nENV NAME=$NAME\nCOPY version /\nCMD echo "$NAME is $(cat /version)"',
      version: 'old',
    })
    const env = { ...CLASSIC, DOCKER_HOST: `unix://${node.socket}` }
    const compose = (...args: string[]) =>
      run('docker-compose', ['-f', join(folder, 'compose.yaml'), ...args], { env })
    const built = await compose('build')
    t.is(built.code, 0, built.stderr)
    t.regex(await dockerOk(node, 'images'), /shop[-_]web/)
    sourceFolder(node, { version: 'new' }, folder)
    const { stdout, stderr } = await compose('up', '--build')
    t.regex(stdout, /web is new/, stderr)
    t.regex(stdout, /db is new/)
  },
)

testRequiring(...NEEDS, 'docker-py').serial(
  "docker-py's build() returns the image or raises the error (long)",
  async (t) => {
    await using swarm = new TestSwarm(1, 205)
    await swarm.start()
    const node = swarm.node(0)
    await loadBase(node, 'base:1')
    const folder = sourceFolder(node, { Dockerfile: 'FROM base:1\nARG CODE\nRUN exit $CODE' })
    const script = `
import docker, sys
images = docker.DockerClient(sys.argv[1]).images
image, log = images.build(path=sys.argv[2], tag='app', buildargs={'CODE': '0'}, labels={'a': 'b'}, gzip=True)
print(image.tags, image.labels['a'], any('Warning' in line.get('stream', '') for line in log))
print(images.build(path=sys.argv[2], buildargs={'CODE': '0'}, labels={'a': 'b'}, quiet=True)[0].id == image.id)
try: images.build(path=sys.argv[2], buildargs={'CODE': '4'})
except docker.errors.BuildError as error: print(error.msg)`
    const { stdout, stderr } = await run('/usr/bin/python3', [
      '-c',
      script,
      `unix://${node.socket}`,
      folder,
    ])
    t.is(
      stdout,
      "['app:latest'] b False\nTrue\nDockerfile line 3: RUN exit $CODE: exit code 4\n",
      stderr,
    )
  },
)

test('system df shows the build cache, and builder prune removes the least recently used part (long)', async (t) => {
  await using swarm = new TestSwarm(1, 206)
  await swarm.start()
  const node = swarm.node(0)
  await loadBase(node, 'base:1')
  const cache = async (): Promise<string> => {
    const usage = (await api(node.socket, 'GET', '/system/df')) as {
      BuildCache: { Description: string }[] | null
    }
    return (usage.BuildCache ?? []).map(({ Description }) => Description).join('\n')
  }
  const build = (name: string): Promise<string> => {
    const step = `RUN --mount=type=cache,target=/c dd if=/dev/urandom of=/${name} bs=1M count=4; echo >> /c/runs`
    return dockerOk(
      node,
      'build',
      '-t',
      name,
      sourceFolder(node, { Dockerfile: `FROM base:1\n${step}\nENV AFTER=${name}` }),
    )
  }
  t.is(await cache(), '')
  for (const name of ['first', 'second', 'first']) await build(name)
  t.regex(await dockerOk(node, 'system', 'df'), /Build Cache +4 +0 +1\d\.\d+MB/)

  t.regex(await dockerOk(node, 'builder', 'prune', '-f', '--filter', 'until=1h'), /: 0B/)
  t.regex(await dockerOk(node, 'builder', 'prune', '-f', '--keep-storage', '8MB'), /: 4\.\d+MB/)
  t.notRegex(await cache(), /second/)
  t.regex(await build('first'), /Using cache/)
  t.notRegex(await build('second'), /Using cache/)

  await dockerOk(node, 'builder', 'prune', '--all', '--force')
  t.is(await cache(), '')
  t.is(await runIn(node, 'first', 'stat -c %s /first'), '4194304\n')
  t.notRegex(await build('first'), /Using cache/)
})
