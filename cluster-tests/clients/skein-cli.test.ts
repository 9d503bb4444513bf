/** Operates standalone containers and a private registry with the skein CLI alone. */
import { spawn } from 'node:child_process'
import * as fs from 'node:fs'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { SKEIN, run, until, type CommandResult, type Daemon } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { PASSWORD, USER, startRegistry } from '../harness/registry.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const HOST = '127.187.0.9:5000'
const PRIVATE_IMAGE = `${HOST}/shop/hello:1`
const ONLINE = { env: { SKEIN_OFFLINE: 'false' } }

interface Shell {
  readonly env: Readonly<Record<string, string>>
  /** Runs a command line in `directory`, with `skein` on the PATH. */
  readonly type: (line: string) => Promise<CommandResult>
  /** Like `type`, but expects success and returns standard output. */
  readonly ok: (line: string) => Promise<string>
}

/** Returns a shell whose CLI reaches the daemon through a stand-in for `ssh`, or directly. */
function openShell(
  t: ExecutionContext,
  directory: string,
  daemon: Daemon,
  via: 'ssh' | 'unix',
): Shell {
  const bin = fs.mkdtempSync(join(directory, 'bin-'))
  fs.symlinkSync(SKEIN, join(bin, 'skein'))
  const ssh = `#!/bin/sh\nexec skein -H unix://${daemon.socket} system dial-stdio\n`
  fs.writeFileSync(join(bin, 'ssh'), ssh, { mode: 0o755 })
  const env = {
    PATH: `${bin}:${process.env['PATH'] ?? ''}`,
    DOCKER_CONFIG: join(directory, 'docker'),
    SKEIN_HOST: via === 'ssh' ? 'ssh://board' : `unix://${daemon.socket}`,
  }
  const type = (line: string): Promise<CommandResult> =>
    run('sh', ['-ec', `cd "$0"; ${line}`, directory], { env })
  const ok = async (line: string): Promise<string> => {
    const { code, stdout, stderr } = await type(line)
    t.is(code, 0, `${line}\n${stdout}${stderr}`)
    return stdout
  }
  return { env, type, ok }
}

async function checkForeground(t: ExecutionContext, { type }: Shell): Promise<void> {
  const script = `sh -c 'read line; echo "$line $A"; echo problem >&2; exit 7'`
  t.deepEqual(await type(`echo one | skein run -i --name job -e A=1 ${IMAGE} ${script}`), {
    code: 7,
    stdout: 'one 1\n',
    stderr: 'problem\n',
  })
  t.like(await type('echo two | skein start -ai job'), { code: 7, stdout: 'two 1\n' })
  t.like(await type(`skein run --rm ${IMAGE} no-such-program`), { code: 127 })
}

async function checkFailures(t: ExecutionContext, { type }: Shell): Promise<void> {
  t.like(await type(`skein run --rm ${IMAGE} /etc`), { code: 126 })
  t.like(await type(`skein run --name job ${IMAGE}`), { code: 125 })
  t.regex((await type(`skein run --platform linux/s390x ${IMAGE}`)).stderr, /not as linux\/s390x/)
  t.regex((await type(`skein run --rm -m 512 ${IMAGE} true`)).stderr, /raised to the minimum/)
  t.regex((await type(`skein run --stop-signal NONE ${IMAGE}`)).stderr, /no such signal/)
}

/** Ctrl-C signals the whole process group, which must not end the SSH connections. */
async function checkInterrupt(t: ExecutionContext, remote: Shell): Promise<void> {
  const loop = 'trap "echo interrupted; exit 9" INT; echo ready; while sleep 0.1; do :; done'
  const child = spawn(SKEIN, ['run', '--rm', IMAGE, 'sh', '-c', loop], {
    env: { ...process.env, ...remote.env },
    stdio: ['ignore', 'pipe', 'inherit'],
    detached: true,
  })
  t.teardown(() => void child.kill('SIGKILL'))
  let output = ''
  child.stdout.on('data', (chunk: Buffer) => (output += chunk.toString()))
  const exited = new Promise((resolve) => child.once('close', resolve))
  await until('the container to print', () => Promise.resolve(output === 'ready\n'))
  process.kill(-Number(child.pid), 'SIGINT')
  t.deepEqual([await exited, output], [9, 'ready\ninterrupted\n'])
}

async function checkBackground(t: ExecutionContext, { type, ok }: Shell): Promise<void> {
  const id = await ok(`skein run -d --name web ${IMAGE} sleep 1000`)
  t.regex(id, /^\w{64}\n$/)
  t.deepEqual(await type(`skein inspect -f '{{or .Name .Os}}' web ${IMAGE} bridge Nothing`), {
    code: 1,
    stdout: '/web\nlinux\nbridge\n',
    stderr: 'Error: No such object: Nothing\n',
  })

  await ok('mkdir -p site/sub; echo page > site/sub/index; ln -s sub/index site/link')
  await ok('skein cp site web:/www; skein cp web:/ copy; diff -r --no-dereference site copy/www')
  t.is(await ok('find copy/dev copy/proc copy/sys -mindepth 1'), '')

  t.is(await ok('skein kill web; skein wait web job; skein restart web'), 'web\n137\n7\nweb\n')
  t.like(await type('skein exec web no-such-program'), { code: 127 })
  t.like(await type('skein exec web /etc'), { code: 126 })
  t.like(await type('skein stop -t 0 nothing web'), { code: 1, stdout: 'web\n' })
  t.like(await type('skein rm -fv web job nothing'), { code: 0, stdout: 'web\njob\n' })
  t.regex(
    await ok('skein events --since 1h --until 0s --filter container=web'),
    /^\d{4}-\S+\.\d{9}\S+ container create \w{64} \(image=hello:1, name=web\)\n[^]* destroy /,
  )
}

async function checkStreamsAndLinks(t: ExecutionContext, { ok }: Shell): Promise<void> {
  await ok('mkdir -p site/sub; echo page > site/sub/index; ln -s sub/index site/link')
  await ok('tar -c site | skein cp - job:/')
  await ok('skein cp job:/site/. copy; diff -r --no-dereference site copy')
  t.is(await ok('skein cp -L job:/site/link file; test ! -L file; cat file'), 'page\n')
  t.is(await ok('skein cp job:/site/sub - | tar -xO sub/index'), 'page\n')
}

testRequiring('root', 'mounts').serial(
  'the skein CLI runs, copies from, inspects and removes containers',
  async (t) => {
    await using swarm = new TestSwarm(1, 187)
    await swarm.start()
    await swarm.loadImage()
    const shell = openShell(t, swarm.directory, swarm.node(0), 'unix')
    await checkForeground(t, shell)
    await checkBackground(t, shell)
  },
)

testRequiring('docker-registry').serial(
  'the skein CLI works over SSH, with images from peers and private registries (long)',
  async (t) => {
    await using swarm = new TestSwarm(2, 187, [ONLINE, ONLINE])
    const { directory } = swarm
    await using _registry = await startRegistry(join(directory, 'registry'), HOST)
    await swarm.start()
    await swarm.form(2)
    await swarm.loadImage()
    const first = openShell(t, directory, swarm.node(0), 'unix')
    const second = openShell(t, directory, swarm.node(1), 'unix')
    const remote = openShell(t, directory, swarm.node(1), 'ssh')
    // Only the other node has the image, and no registry is asked for it.
    await checkForeground(t, remote)
    await checkInterrupt(t, remote)
    await checkFailures(t, second)
    await checkStreamsAndLinks(t, second)

    const login = `skein login -u ${USER} --password-stdin ${HOST}`
    t.like(await first.type(`echo guess | ${login}`), { code: 1, stdout: '' })
    t.false(fs.existsSync(join(directory, 'docker')))
    t.is(await first.ok(`printf '${PASSWORD}\\r\\n' | ${login}`), 'Login Succeeded\n')
    await first.ok(`skein tag ${IMAGE} ${PRIVATE_IMAGE}; skein push ${PRIVATE_IMAGE}`)
    await first.ok(`skein tag ${IMAGE} ${HOST}/other; skein push ${HOST}/other`)
    await first.ok(`skein rmi ${PRIVATE_IMAGE} ${HOST}/other`)
    const pulled = await second.type(`skein run --rm ${HOST}/other echo pulled`)
    t.like(pulled, { code: 0, stdout: 'pulled\n' })
    t.regex(pulled.stderr, /^Unable to find image '.*other:latest' locally\n[^]*Status: /)
    await first.ok(`skein service create -d --with-registry-auth --mode global ${PRIVATE_IMAGE}`)
    await swarm.untilRunning(swarm.node(0), 2)

    t.is(await first.ok(`skein logout ${HOST}`), `Removing login credentials for ${HOST}\n`)
    const denied = await first.type(`skein run --pull always ${PRIVATE_IMAGE}`)
    t.is(denied.code, 125)
    t.regex(denied.stderr, /denied access/)
  },
)
