/**
 * Plants a marker in every place that can hold a secret, and searches the unpacked support bundle
 * for them. Also checks that the bundle still explains what is wrong.
 */
import { globSync, mkdtempSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { text as readText } from 'node:stream/consumers'
import type { ExecutionContext } from 'ava'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { ApiClient } from '../../src/client/connection.ts'
import { SKEIN, api, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { Daemon } from '../../scripts/daemon-process.ts'
import { installFakeSsh } from '../harness/ssh.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const rootTest = testRequiring('root', 'namespaces').serial

const planted = new Set<string>()

function marker(place: string): string {
  const value = `marker-${place}-7f3a`
  planted.add(value)
  return value
}

/** Base64 depends on where the text starts, so there are three forms. */
function encodings(secret: string): string[] {
  const base64 = [0, 1, 2].map((skip) => btoa(secret.slice(skip)).slice(0, -4))
  return [secret, Buffer.from(secret).toString('hex'), ...base64]
}

interface Unpacked {
  readonly stderr: string
  readonly file: (name: string) => string
}

/** Writes a bundle, unpacks it with tar, and checks that it has no marker. */
async function takeBundle(
  t: ExecutionContext,
  daemon: Daemon,
  via: 'ssh' | 'socket' = 'socket',
): Promise<Unpacked> {
  const directory = mkdtempSync(join(daemon.options.directory, 'bundle-'))
  const [archive, bin] = [join(directory, 'out.tar.gz'), join(directory, 'bin')]
  installFakeSsh(bin, daemon)
  // Only the stand-in for ssh sets SKEIN_HOST, so this fails if it is run on the client's side.
  const prefix = '2026-01-31T13:05:09+0000 n skein-launcher[1]: '
  const journal = `#!/bin/sh\n[ "$SKEIN_HOST" ] && sed 's/^/${prefix}/' ${daemon.logPath}\n`
  writeFileSync(join(bin, 'journalctl'), journal, { mode: 0o755 })
  const env = { PATH: `${bin}:${process.env['PATH'] ?? ''}`, XDG_CONFIG_HOME: directory }
  const hosts = ['--host', 'ssh://127.0.0.1', '--host', 'ssh://127.0.0.2']
  if (via === 'ssh') await run(SKEIN, ['context', 'create', 'site', ...hosts], { env })
  const command =
    via === 'ssh'
      ? ['--context', 'site', 'support-bundle']
      : ['--host', `unix://${daemon.socket}`, 'support-bundle', '--log-file', daemon.logPath]
  const args = [...command, '-o', archive]
  const { code, stderr } = await run(SKEIN, args, { env, timeoutMs: 300_000 })
  t.is(code, 0, stderr)
  t.is(statSync(archive).mode & 0o777, 0o600)
  const folder = mkdtempSync(join(directory, 'unpacked-'))
  t.like(await run('tar', ['-xzf', archive, '-C', folder, '--strip-components=1']), { code: 0 })
  const file = (name: string): string => readFileSync(join(folder, name), 'utf8')
  const leaks = globSync('**/*.*', { cwd: folder }).flatMap((name) => {
    const text = file(name)
    const found = [...planted].filter((secret) =>
      encodings(secret).some((form) => text.includes(form)),
    )
    return [...found, ...(text.match(/marker-\S*/g) ?? [])].map((secret) => `${secret} in ${name}`)
  })
  t.deepEqual(leaks, [])
  return { stderr, file }
}

async function plantInServices(daemon: Daemon): Promise<void> {
  const create = (Name: string, container: object, task: object = {}): Promise<unknown> => {
    const ContainerSpec = { Image: IMAGE, StopSignal: 'KILL', ...container }
    const TaskTemplate = { ContainerSpec, RestartPolicy: { Condition: 'none' }, ...task }
    const Labels = { note: marker('service-label'), 'skein.unknown': marker('unknown-label') }
    return api(daemon.socket, 'POST', '/services/create', { Name, Labels, TaskTemplate })
  }
  await create(
    'crash',
    {
      Command: ['sh', '-c', `echo ${marker('container-output')}; exit 3`],
      Args: [marker('argument')],
      Env: [`PASSWORD=${marker('previous-variable')}`],
      Labels: { note: marker('container-label') },
    },
    { LogDriver: { Name: 'json-file', Options: { tag: marker('log-option') } } },
  )
  const Test = ['CMD-SHELL', `echo ${marker('health-command')} "$PASSWORD"; exit 1`]
  const Healthcheck = { Test, Interval: 100e6, Retries: 1 }
  await create('unhealthy', { Env: [`PASSWORD=${marker('health-output')}`], Healthcheck })
  await create('unsplit', { Command: [`app --password ${marker('command-line')}`] })
  const template = `{{if ne .Task.ID .Service.ID}}{{index 1 "${marker('template')}"}}{{end}}`
  await create('braces', { Env: [`PASSWORD=${template}`] })
  const o = `password=${marker('share-password')},other=${marker('volume-option')}`
  const Options = { type: 'nosuchfs', device: `//127.0.0.1/${marker('device')}`, o }
  const VolumeOptions = { Labels: { note: marker('volume-label') }, DriverConfig: { Options } }
  await create('share', {
    Mounts: [{ Type: 'volume', Source: 'nas', Target: '/nas', VolumeOptions }],
  })
  await create(
    'stuck',
    {},
    { Placement: { Constraints: [`node.labels.rack==${marker('constraint')}`] } },
  )
}

async function plantInSwarm(t: ExecutionContext, daemon: Daemon): Promise<void> {
  const post = (path: string, body: object): Promise<unknown> =>
    api(daemon.socket, 'POST', path, body)
  const object = (place: string): object => ({
    Name: place,
    Labels: { note: marker(`${place}-label`) },
  })
  await post('/secrets/create', { ...object('secret'), Data: btoa(marker('secret-data')) })
  await post('/configs/create', { ...object('config'), Data: btoa(marker('config-data')) })
  const repository = `RESTIC_REPOSITORY=rest:http://ann:${marker('backup-url')}@127.0.0.1:1/\nRESTIC_PASSWORD=${marker('backup-password')}\n`
  await post('/secrets/create', { Name: 'repository', Data: btoa(repository) })
  await post('/networks/create', { ...object('network'), Driver: 'overlay' })
  await skeinOk(daemon, 'node', 'update', '--label-add', `rack=${marker('node-label')}`, 'n1')

  const receiver = createServer((request, response) => response.writeHead(500).end(request.url))
  await new Promise<void>((resolve) => receiver.listen(0, '127.0.0.1', resolve))
  t.teardown(() => void receiver.close())
  const { port } = receiver.address() as AddressInfo
  const URL = `http://ann:${marker('webhook-password')}@127.0.0.1:${port}/${marker('webhook-path')}`
  await post('/skein/alerts', { URL, For: 1e9 })

  const auths = { 'registry.invalid': { auth: btoa(`ann:${marker('registry-password')}`) } }
  const config = mkdtempSync(join(daemon.options.directory, 'docker-'))
  writeFileSync(join(config, 'config.json'), JSON.stringify({ auths }))
  const flags = '-d --name private --with-registry-auth --no-resolve-image --restart-condition none'
  const env = { DOCKER_CONFIG: config, SKEIN_HOST: `unix://${daemon.socket}` }
  t.like(
    await run(SKEIN, ['service', 'create', ...flags.split(' '), 'registry.invalid/app:1'], { env }),
    { code: 0 },
  )

  const Cmd = ['sh', '-c', `sleep 1000 # ${marker('run-argument')}`]
  const { Name: _name, ...labels } = object('run') as { Name: string }
  await post('/containers/create?name=local', {
    Image: IMAGE,
    Cmd,
    Env: [`A=${marker('run-variable')}`],
    ...labels,
  })
  await post('/containers/local/start', {})
  await skeinOk(daemon, 'exec', 'local', 'echo', marker('exec-argument'))
}

/** Adds the secrets that Skein generates to the canaries. */
async function collectKeys(daemon: Daemon): Promise<void> {
  const get = (path: string): Promise<unknown> => api(daemon.socket, 'GET', path)
  await skeinOk(daemon, 'swarm', 'update', '--autolock')
  const { UnlockKey } = (await get('/swarm/unlockkey')) as { UnlockKey: string }
  const { JoinTokens } = (await get('/swarm')) as { JoinTokens: Record<string, string> }
  const { Token } = (await api(daemon.socket, 'POST', '/skein/ui/tokens', {
    Name: 'ann',
    Role: 'full',
  })) as { Token: string }
  for (const secret of [UnlockKey, Token, ...Object.values(JoinTokens)])
    planted.add(secret.slice(-24))
}

rootTest('a support bundle explains failing services, and has none of their secrets', async (t) => {
  const proxy = `http://ann:${marker('proxy-password')}@127.0.0.1:1`
  const env = {
    HTTP_PROXY: proxy,
    HTTPS_PROXY: proxy,
    NO_PROXY: '127.0.0.0/8',
    SKEIN_UI_ADDR: '127.77.0.1:8443',
  }
  await using swarm = new TestSwarm(1, 77, [{ env }])
  const daemon = swarm.node(0)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  await plantInServices(daemon)
  await plantInSwarm(t, daemon)
  await until('seven tasks to fail', async () => {
    return (await swarm.tasks(daemon)).filter(({ Status }) => Status.Err !== undefined).length >= 7
  })
  await skeinOk(
    daemon,
    'service',
    'update',
    '-d',
    '--env-add',
    `PASSWORD=${marker('variable')}`,
    'crash',
  )
  await collectKeys(daemon)
  // The daemon's own log has secrets, so the test shows that the bundle filters it.
  t.regex(daemon.log(), /marker-health-output/)

  const { file, stderr } = await takeBundle(t, daemon)
  t.notRegex(stderr, /could not be collected/)
  t.regex(file('README.txt'), /Node: +n1, Skein [^]*doctor\.json[^]*collected\n {2}Nothing/)
  t.regex(file('status.json'), /"Subject": "crash"/)
  t.regex(file('tasks.json'), /"ExitCode": 3/)
  t.regex(file('tasks.json'), /starting container failed: .*(?:exec:|executable file) /)
  t.regex(file('services.json'), /"PASSWORD": "\*+"/)
  t.regex(file('explain/stuck.json'), /rack/)
  t.regex(file('timeline.json'), /"Subject": "crash"/)
  t.regex(file('events.jsonl'), /"Action":"exec_start"/)
  t.regex(file('audit.jsonl'), /"Command":"service update"/)
  t.regex(file('metrics.txt'), /^skein_raft_is_leader 1$/m)
  t.regex(file('daemon-log.jsonl'), /"exitCode":1,"msg":"a task is unhealthy"/)
  t.regex(file('doctor.json'), /"check": "/)

  // Without the API, the values to mask are unknown, so the log's own filter must be enough.
  await daemon.kill('SIGTERM')
  const down = await takeBundle(t, daemon)
  t.regex(down.stderr, /could not be collected:\n[^]*the daemon did not answer/)
  t.regex(down.file('daemon-log.jsonl'), /a task could not be started/)
})

rootTest(
  'a support bundle explains what it lacks on a worker, without a quorum, locked or down (long)',
  async (t) => {
    await using swarm = new TestSwarm(3, 77)
    const [first, second, worker] = [swarm.node(0), swarm.node(1), swarm.node(2)]
    await swarm.start()
    await swarm.form(2)
    await swarm.loadImage()
    await plantInServices(first)
    await skeinOk(first, 'swarm', 'update', '--autolock')
    const healthy = await takeBundle(t, first, 'ssh')
    t.notRegex(healthy.stderr, /could not be collected/)
    t.regex(healthy.file('README.txt'), /metrics\/n2-\w+\.txt[^]*metrics\/n3-/)
    t.regex(healthy.file('mesh.json'), /"Way": "direct"/)
    t.regex(healthy.file('doctor.json'), /"check": "/)
    t.regex(healthy.file('daemon-log.jsonl'), /executor chosen/)

    const onWorker = await takeBundle(t, worker)
    t.regex(onWorker.stderr, /services\.json.*\n.*not a swarm manager/)
    t.regex(onWorker.file('links.json'), /"Hostname": "n1"/)

    await second.kill('SIGKILL')
    await until('the quorum to be lost', async () => {
      const metrics = await new ApiClient(`unix://${first.socket}`, 'test').open('GET', '/metrics')
      return /^skein_raft_has_leader 0$/m.test(await readText(metrics))
    })
    const leaderless = await takeBundle(t, first, 'ssh')
    t.regex(leaderless.file('services.json'), /"Name": "stuck"/)
    t.regex(leaderless.file('metrics.txt'), /^skein_raft_has_leader 0$/m)
    t.regex(leaderless.stderr, /metrics\/n2-/)

    await first.restart()
    const locked = await takeBundle(t, first, 'ssh')
    t.regex(locked.file('README.txt'), /swarm locked/)
    t.regex(locked.stderr, /services\.json.*\n.*unlock/)

    await first.kill('SIGKILL')
    const down = await takeBundle(t, first, 'ssh')
    t.regex(down.stderr, /the daemon did not answer/)
    t.regex(down.file('doctor.json'), /"check": "/)
    t.regex(down.file('daemon-log.jsonl'), /executor chosen/)
  },
)
