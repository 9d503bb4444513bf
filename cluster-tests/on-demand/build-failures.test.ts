/** Checks that builds that fail or are interrupted say why, and leave nothing behind. */
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { statfsSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { CONTEXT_BYTES_MAX } from '../../src/features/builds/build-context.ts'
import { findTool } from '../../src/host/find-tool.ts'
import { SmallDisk } from '../harness/small-disk.ts'
import { TestSwarm } from '../harness/swarm.ts'
import {
  CACHE_SYNC,
  CLASSIC,
  docker,
  dockerOk,
  leftovers,
  loadBase,
  processesWith,
  sourceFolder,
} from '../builds/fixture.ts'

const test = testRequiring('root', 'overlays', 'busybox', 'buildah', 'docker').serial

const MIB = 1024 ** 2
const SLEEP = 'sleep 86399'

/** Starts the docker CLI on a build that never ends. */
function startEndlessBuild(node: Daemon): {
  readonly output: () => string
  readonly stop: () => Promise<void>
} {
  const folder = sourceFolder(node, {
    Dockerfile: 'FROM base:1\nWORKDIR /cached\nRUN sleep $((86400 - 1)) & wait',
  })
  const client = spawn(
    'docker',
    ['--host', `unix://${node.socket}`, 'build', '-t', 'endless', folder],
    {
      env: { ...process.env, ...CLASSIC },
    },
  )
  const closed = once(client, 'close')
  let output = ''
  for (const stream of [client.stdout, client.stderr])
    stream.on('data', (chunk: Buffer) => (output += chunk.toString()))
  return {
    output: () => output,
    stop: async () => {
      client.kill('SIGINT')
      await closed
    },
  }
}

function untilSleeping(isSleeping: boolean): Promise<boolean> {
  return until(`the RUN step to ${isSleeping ? 'start' : 'end'}`, () =>
    Promise.resolve(processesWith(SLEEP).length > 0 === isSleeping),
  )
}

function untilClean(node: Daemon): Promise<boolean> {
  return until('the cleanup', () => Promise.resolve(leftovers(node).length === 0))
}

test('a build ends with its client or its daemon, and leaves nothing behind', async (t) => {
  await using swarm = new TestSwarm(1, 207)
  await swarm.start()
  const node = swarm.node(0)
  await loadBase(node, 'base:1')

  const first = startEndlessBuild(node)
  await untilSleeping(true)
  t.not(leftovers(node).length, 0)
  const second = startEndlessBuild(node)
  await until('the second build to wait', () =>
    Promise.resolve(second.output().includes('Waiting for another build')),
  )
  await second.stop()
  await first.stop()
  await untilClean(node)
  t.deepEqual(processesWith(SLEEP), [])

  for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
    const build = startEndlessBuild(node)
    await untilSleeping(true)
    await node.kill(signal)
    await untilSleeping(false)
    await build.stop()
    if (signal === 'SIGTERM') {
      t.deepEqual([...leftovers(node), ...processesWith(`${CACHE_SYNC} ${node.dataDirectory}`)], [])
    }
    await node.start()
    await untilClean(node)
  }
  t.notRegex(await dockerOk(node, 'images'), /endless|<none>/)
  const next = sourceFolder(node, { Dockerfile: 'FROM base:1\nWORKDIR /cached\nRUN echo done' })
  t.regex(await dockerOk(node, 'build', next), /Using cache[^]*\ndone\n/)

  const purged = startEndlessBuild(node)
  await untilSleeping(true)
  await swarm[Symbol.asyncDispose]()
  await purged.stop()
  t.deepEqual([...leftovers(node), ...processesWith(SLEEP)], [])
})

test('a bad Dockerfile or option is reported with its cause', async (t) => {
  await using swarm = new TestSwarm(1, 208)
  await swarm.start()
  const node = swarm.node(0)
  await loadBase(node, 'base:1')
  const cases: readonly (readonly [dockerfile: string, expected: RegExp, ...options: string[]])[] =
    [
      [
        'FROM base:1\nCOPY absent /',
        /line 2: COPY absent \/: .*in the context: .*"\/absent": no such file/,
      ],
      ['FROM base:1\nRUN ["absent"]', /line 2: RUN \["absent"\]: exit code/],
      ['FROM base:1\nCOPY --from=absent:1 / /', /line 2: image "absent:1": not found/],
      [
        'FROM base:1\nRUN --mount=from=base:1,source=absent,target=/m ls',
        /line 2: RUN --mount.*: cannot mount "absent"/,
      ],
      [
        'FROM base:1\nRUN <<END\necho why\nexit 3\nEND',
        /\nwhy\n(?![^]*echo why)[^]*line 2: RUN <<END: exit code 3/,
      ],
      ['FROM dir:/etc', /line 1: image "dir:\/etc": invalid reference format/],
      ['FROM base:1\nRUNN x', /line 2: unknown instruction "RUNN"/],
      ['FROM base:1 AS a', /no stage is named "b"; the stages are a/, '--target', 'b'],
      [
        'FROM base:1',
        /line 1: image "base:1" is for linux\/\w+.*, not linux\/s390x/,
        '--platform',
        'linux/s390x',
      ],
      ['FROM base:1', /cannot join the network "shop"; use host or none/, '--network', 'shop'],
      ['FROM base:1\nEXPOSE', /EXPOSE requires at least one argument/],
    ]
  for (const [Dockerfile, expected, ...options] of cases) {
    const { code, output } = await docker(
      node,
      'build',
      '-t',
      'bad',
      ...options,
      sourceFolder(node, { Dockerfile }),
    )
    t.not(code, 0)
    t.regex(output, expected)
    t.deepEqual(leftovers(node), [])
  }
  const quiet = await docker(
    node,
    'build',
    '-q',
    sourceFolder(node, { Dockerfile: 'FROM base:1\nRUN echo why; exit 1' }),
  )
  t.regex(quiet.stderr, /\nwhy\n[^]*exit code 1/)
  t.notRegex(await dockerOk(node, 'images'), /bad|<none>/)
})

test('a client that is still uploading learns that Buildah is missing', async (t) => {
  const hide = `mount --bind /dev/null ${findTool('buildah')} && exec "$@"`
  await using swarm = new TestSwarm(1, 209, [
    { wrapper: ['unshare', '--mount', 'sh', '-c', hide, 'sh'] },
  ])
  await swarm.start()
  const node = swarm.node(0)
  const folder = sourceFolder(node, { Dockerfile: 'FROM scratch', large: Buffer.alloc(64 * MIB) })
  t.regex(
    (await docker(node, 'build', folder)).output,
    /Buildah is not installed on this node; install it/,
  )
  t.deepEqual(leftovers(node), [])
})

test('a context over the limit is refused', async (t) => {
  await using swarm = new TestSwarm(1, 210)
  await swarm.start()
  const node = swarm.node(0)
  const folder = sourceFolder(node, { Dockerfile: 'FROM scratch', large: '' })
  truncateSync(join(folder, 'large'), 2 * CONTEXT_BYTES_MAX)
  t.regex(
    (await docker(node, 'build', folder)).output,
    /context: larger than the limit of .*\.dockerignore/,
  )
  t.deepEqual(leftovers(node), [])
})

test("builds do not take the space that is reserved for the swarm's log", async (t) => {
  const diskMib = 256
  using disk = new SmallDisk(diskMib)
  await using swarm = new TestSwarm(1, 211, [{ dataDirectory: join(disk.path, 'n1') }])
  await swarm.start()
  await swarm.form(1)
  const node = swarm.node(0)
  await loadBase(node, 'base:1')
  let freeBytesMin = Infinity
  using _sampling = setInterval(() => {
    const { bavail, bsize } = statfsSync(disk.path)
    freeBytesMin = Math.min(freeBytesMin, bavail * bsize)
  }, 1)

  const large = sourceFolder(node, {
    Dockerfile: 'FROM scratch',
    large: Buffer.alloc(diskMib * MIB, 1),
  })
  const steps = [
    'dd if=/dev/zero of=/one bs=1M',
    'fallocate -l 215M /one',
    'for i in $(busybox seq 1000); do dd if=/dev/zero of=/$i bs=1M count=1 2> /dev/null; done',
    // This fits, but the copies that Buildah and Skein make of the layer do not.
    'dd if=/dev/urandom of=/one bs=1M count=90',
  ]
  const folders = steps.map((step) =>
    sourceFolder(node, { Dockerfile: `FROM base:1\nRUN ${step}` }),
  )
  for (const folder of [large, ...folders]) {
    t.regex((await docker(node, 'build', folder)).output, /the disk is too full/)
    t.deepEqual(leftovers(node), [])
    t.true(freeBytesMin >= (diskMib / 8) * MIB, `only ${freeBytesMin} bytes were free`)
  }
  await skeinOk(node, 'network', 'create', '--driver', 'overlay', 'still-working')

  // Together, these layers exceed the quarter of the available space that the cache may take.
  for (let round = 0; round < 6; round += 1) {
    const Dockerfile = 'FROM base:1 AS data\nCOPY data /\nFROM base:1\nCOPY --from=data /bin/sh /sh'
    await dockerOk(node, 'build', sourceFolder(node, { Dockerfile, data: randomBytes(15 * MIB) }))
  }
  t.regex(await dockerOk(node, 'system', 'df'), /Build Cache +\d+ +0 +[345]\d(?:\.\d+)?MB/)
})
