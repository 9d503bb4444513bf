/** Tests the parts of `run`, `cp`, `login` and `logout` that need no daemon. */
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { Readable } from 'node:stream'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { decodeContainerCreate } from '../api/containers/schemas/container-create.ts'
import { tarEnd, tarMember, type TarMember } from '../formats/tar/tar-writer.ts'
import { CredentialStore, HUB_KEY, registryKey } from './client/credential-store.ts'
import { extractCopy } from './commands/container/copy-extract.ts'
import { findCopyTarget, sourceName } from './commands/container/copy-target.ts'
import type { CopyDestination } from './commands/container/copy-target.ts'
import { run } from './commands/container/run.ts'
import { parsePortBindings } from './flags/publish.ts'
import { buildRunBody, type RunBody } from './flags/run-body.ts'
import { parseArguments } from './parser/parse-arguments.ts'

function temporaryDirectory(t: ExecutionContext): string {
  const directory = fs.mkdtempSync(join(tmpdir(), 'skein-cli-'))
  t.teardown(() => fs.rmSync(directory, { recursive: true }))
  return directory
}

function runBody(line: string): RunBody {
  return buildRunBody(parseArguments(run, line.split(' ')), { TOKEN: 'from the shell' })
}

test('the flags of run end at the image name', (t) => {
  const body = runBody('-dith box --entrypoint /bin/a,b web:1 -d --name x --help')
  t.like(body, { Image: 'web:1', Hostname: 'box', Tty: true, Entrypoint: ['/bin/a,b'] })
  t.deepEqual(body.Cmd, ['-d', '--name', 'x', '--help'])
  t.deepEqual(runBody('--entrypoint= web:1 ls').Entrypoint, [''])
})

test('run attaches to the same streams as Docker', (t) => {
  for (const [flags, expected] of [
    ['--rm', 'AttachStdout AttachStderr'],
    ['-i', 'AttachStdin AttachStdout AttachStderr OpenStdin StdinOnce'],
    ['-di', 'OpenStdin'],
    ['-a STDERR', 'AttachStderr'],
    ['-ia stdin', 'AttachStdin OpenStdin StdinOnce'],
  ]) {
    const enabled = Object.entries(runBody(`${flags} web`)).filter(([, value]) => value === true)
    t.is(enabled.map(([name]) => name).join(' '), expected ?? '', flags)
  }
})

test('the daemon decodes the flags of run to the intended settings', (t) => {
  const body = runBody(
    '-m 64m --memory-swap -1 --cpus 1.5 --pids-limit 20 --ulimit nofile=10:20 --cap-drop ALL ' +
      '-v ./site:/www:ro -v data:/data -v /cache --tmpfs /run:size=1m --mount src=v,dst=/v ' +
      '--restart on-failure:3 --health-cmd true --health-interval 2s -l a=b=c -u 5 -w /www ' +
      '--network name=front,alias=a,ip=10.1.0.5 --network-alias b --net back -P -p 127.0.0.1:81:80 ' +
      '--device-read-bps /dev/disk/by-path/pci-0:1:2mb --device-write-iops /dev/sda:9 --oom-kill-disable ' +
      '--device /dev/ttyS0:r --add-host db:10.0.0.2 --stop-timeout 3 web:1',
  )
  const { spec, local, network, restart } = decodeContainerCreate(body, 'web')
  t.deepEqual(spec.Resources?.Limits, { MemoryBytes: 64 * 2 ** 20, NanoCPUs: 1.5e9, Pids: 20 })
  t.like(spec.ContainerSpec, {
    User: '5',
    Dir: '/www',
    Labels: { a: 'b=c' },
    CapabilityDrop: ['ALL'],
    Ulimits: [{ Name: 'nofile', Soft: 10, Hard: 20 }],
    Healthcheck: { Test: ['CMD-SHELL', 'true'], Interval: 2e9 },
    Hosts: ['10.0.0.2\tdb'],
    StopGracePeriod: 3e9,
    Mounts: [
      { Type: 'bind', Source: resolve('site'), Target: '/www', ReadOnly: true },
      { Type: 'volume', Source: 'data', Target: '/data' },
      { Type: 'volume', Source: 'v', Target: '/v' },
      { Type: 'tmpfs', Target: '/run', TmpfsOptions: { Options: [['size', '1048576']] } },
      { Type: 'volume', Target: '/cache' },
    ],
  })
  t.like(local, {
    limits: {
      memoryAndSwap: -1,
      disablesOomKiller: true,
      blockDevices: [
        { kind: 'readBps', path: '/dev/disk/by-path/pci-0:1', value: 2 ** 21 },
        { kind: 'writeIops', path: '/dev/sda', value: 9 },
      ],
    },
    devices: [{ source: '/dev/ttyS0', target: '/dev/ttyS0', access: 'r' }],
  })
  t.like(network, {
    publishesAll: true,
    endpoints: [
      { network: 'front', aliases: ['a', 'b'], address: '10.1.0.5' },
      { network: 'back' },
    ],
    ports: [{ containerPort: 80, hostAddress: '127.0.0.1', hostPort: 81 }],
  })
  t.deepEqual(restart, { name: 'on-failure', attemptsMax: 3 })
})

test('a container can publish on one address, a random port or a range', (t) => {
  for (const [text, expected] of [
    ['80', '::80/tcp'],
    ['0:53/UDP', ':0:53/udp'],
    ['127.0.0.1::80', '127.0.0.1::80/tcp'],
    ['[::1]:8080:80', '::1:8080:80/tcp'],
    ['8000-8009:80', ':8000-8009:80/tcp'],
    ['8000-8001:80-81', ':8000:80/tcp :8001:81/tcp'],
    ['published=1,target=2', ':1:2/tcp'],
  ] as const) {
    const bindings = parsePortBindings(text).map((b) => `${b.HostIp}:${b.HostPort}:${b.port}`)
    t.is(bindings.join(' '), expected)
  }
})

test('--env overrides an env file, whose values are kept verbatim', (t) => {
  const path = join(temporaryDirectory(t), 'env')
  fs.writeFileSync(path, '\uFEFF# comment\r\nA="quoted"\r\nB=file\r\nTOKEN\r\nUNSET\r\n')
  const { Env } = runBody(`-e B=flag --env-file ${path} -e C= -e OTHER web`)
  t.deepEqual(Env, ['A="quoted"', 'B=flag', 'TOKEN=from the shell', 'C='])
})

test('invalid and conflicting flags of run are refused with a reason', (t) => {
  for (const [flags, message] of [
    ['--rm --restart always', /both --restart and --rm/],
    ['--restart always:2', /must be no, on-failure/],
    ['-d -a stdout', /both --attach and --detach/],
    ['-a stdlog', /must be STDIN/],
    ['-e =1', /has no name/],
    ['-p localhost:80:80', /invalid address "localhost"/],
    ['-p 80-82:80-81', /same length/],
    ['--expose 80:80', /PORT\[-PORT\]/],
    ['--network host --network a', /cannot be combined/],
    ['--network a --net a', /multiple times/],
    ['--pids-limit many', /must be an integer/],
    ['--device-read-iops /dev/sda:1mb', /must be a device and a count/],
    ['--device-write-bps sda:1mb', /must be a device and a size/],
    ['--memory-swap -2', /must be -1 or a size/],
    ['--device ttyS0', /\/dev\/NAME/],
    ['--env-file /no/such/file', /\/no\/such\/file/],
  ] as const) {
    t.throws(() => runBody(`${flags} web`), { message }, flags)
  }
})

test('cp follows Docker’s rules for existing and missing destinations', (t) => {
  const target = (source: string, path: string, kind: CopyDestination['kind']): string => {
    const from = { name: sourceName(source), isDirectory: source.startsWith('dir') }
    const { directory, name } = findCopyTarget(from, { path, kind })
    return `${directory} ${name}`
  }
  t.is(target('file', '/a/b', 'missing'), '/a b')
  t.is(target('file', 'b', 'file'), '. b')
  t.is(target('file', '/a/b', 'directory'), '/a/b file')
  t.is(target('dir/', '/a/b', 'directory'), '/a/b dir')
  t.is(target('dir/.', '/a/b', 'directory'), '/a/b .')
  t.is(target('dir/.', '/a/b/', 'missing'), '/a b')
  t.throws(() => target('file', '/a/b/', 'missing'), { message: /no such directory/ })
  t.throws(() => target('dir', '/a/b', 'file'), { message: /cannot copy a directory/ })
})

/** Extracts an archive to `out` in a directory that also has the file `neighbour`. */
async function extract(directory: string, members: readonly TarMember[]): Promise<string[]> {
  const skipped: string[] = []
  fs.writeFileSync(join(directory, 'neighbour'), 'original')
  const blocks = members.map((member) => {
    return tarMember(member, Buffer.from(member.type === undefined ? 'copied' : ''))
  })
  await extractCopy(Readable.from([...blocks, tarEnd()]), {
    name: 'app',
    destination: { path: join(directory, 'out'), kind: 'missing' },
    preservesAll: false,
    onSkipped: (path) => skipped.push(path),
  })
  return skipped
}

const APP: TarMember = { path: 'app/', type: 'directory' }

test('a copy keeps links and modes, but not setuid bits or devices', async (t) => {
  const directory = temporaryDirectory(t)
  const skipped = await extract(directory, [
    APP,
    { path: 'app/bin/', type: 'directory', mode: 0o555, modifiedSeconds: 60 },
    { path: 'app/sü', mode: 0o4750 },
    { path: 'app/hard', type: 'hardlink', linkPath: 'app/sü' },
    { path: 'app/soft', type: 'symlink', linkPath: '/etc/app' },
    { path: 'app/null', type: 'characterDevice', major: 1, minor: 3 },
  ])
  t.deepEqual(skipped, ['null'])
  t.deepEqual(fs.readdirSync(join(directory, 'out')), ['bin', 'hard', 'soft', 'sü'])
  t.like(fs.statSync(join(directory, 'out/bin')), { mode: 0o40555, mtimeMs: 60_000 })
  t.like(fs.statSync(join(directory, 'out/hard')), { mode: 0o100750, nlink: 2, size: 6 })
  t.is(fs.readlinkSync(join(directory, 'out/soft')), '/etc/app')
})

test('a file is replaced only by a complete copy', async (t) => {
  const directory = temporaryDirectory(t)
  const path = join(directory, 'out')
  fs.writeFileSync(path, 'original')
  const archive = Buffer.concat([tarMember({ path: 'app' }, Buffer.from('copied')), tarEnd()])
  const destination = { path, kind: 'file' } as const
  const options = { name: 'app', destination, preservesAll: false, onSkipped: () => t.fail() }
  await t.throwsAsync(extractCopy(Readable.from([archive.subarray(0, 515)]), options))
  t.is(fs.readFileSync(path, 'utf8'), 'original')
  t.deepEqual(fs.readdirSync(directory), ['out'])
  await extractCopy(Readable.from([archive]), options)
  t.is(fs.readFileSync(path, 'utf8'), 'copied')
})

test('an archive from a container cannot write outside the destination', async (t) => {
  const link = (path: string, linkPath: string): TarMember => ({ path, type: 'symlink', linkPath })
  const archives = (directory: string): readonly (readonly TarMember[])[] => [
    [APP, { path: 'neighbour' }],
    [APP, { path: 'app/../neighbour' }],
    [{ path: 'app' }, { path: 'neighbour' }],
    [link('app', '.'), { path: 'app/neighbour' }],
    [APP, { path: 'app/x', type: 'hardlink', linkPath: 'neighbour' }],
    [{ path: 'app', type: 'hardlink', linkPath: 'neighbour' }],
    // These two are extracted, with the link resolved inside the copy.
    [APP, link('app/up', '..'), { path: 'app/up/neighbour' }],
    [APP, link('app/up', directory), { path: 'app/up/neighbour' }],
  ]
  for (const index of archives('').keys()) {
    const directory = temporaryDirectory(t)
    const result = extract(directory, archives(directory)[index] ?? [])
    if (index < 6) await t.throwsAsync(result, { message: /outside the requested path/ })
    else await result
    t.is(fs.readFileSync(join(directory, 'neighbour'), 'utf8'), 'original')
    t.is(fs.statSync(join(directory, 'neighbour')).nlink, 1)
  }
})

const LOGIN = { username: 'ann', password: 'p:wörd', identityToken: '' }

function readJson(path: string): unknown {
  return JSON.parse(fs.readFileSync(path, 'utf8'))
}

test('every spelling of a registry has one key', (t) => {
  for (const hub of ['', 'docker.io', 'index.docker.io', 'https://registry-1.docker.io', HUB_KEY]) {
    t.is(registryKey(hub), HUB_KEY)
  }
  t.is(registryKey('https://nas:5000/v2/'), 'nas:5000')
  t.is(registryKey('nas'), 'nas')
})

test('login and logout change only their own entry of the config file', async (t) => {
  const directory = temporaryDirectory(t)
  const real = join(directory, 'dotfiles.json')
  const others = { psFormat: 'x', auths: { 'other.test': { auth: 'eDp5', email: 'e' } } }
  const old = { ...others, auths: { ...others.auths, 'https://nas/v2/': { auth: 'b2xk' } } }
  fs.writeFileSync(real, `\uFEFF${JSON.stringify(old)}`, { mode: 0o644 })
  fs.symlinkSync(real, join(directory, 'config.json'))
  const store = new CredentialStore('nas', { DOCKER_CONFIG: directory })
  t.deepEqual(store.find(), { auth: 'b2xk' })

  t.is(await store.save(LOGIN), 'file')
  const auth = Buffer.from('ann:p:wörd').toString('base64')
  t.deepEqual(readJson(real), { ...others, auths: { ...others.auths, nas: { auth } } })
  t.is(fs.statSync(real).mode & 0o777, 0o600)
  await store.save({ ...LOGIN, identityToken: 'token' })
  t.deepEqual(store.find(), { auth: btoa('ann:'), identitytoken: 'token' })

  t.true(await store.erase())
  t.false(await store.erase())
  t.deepEqual(readJson(real), others)
})

test('the first login creates a private directory', async (t) => {
  const HOME = temporaryDirectory(t)
  await new CredentialStore('', { HOME, DOCKER_CONFIG: '' }).save({ ...LOGIN, password: 'p' })
  const expected = { auths: { [HUB_KEY]: { auth: btoa('ann:p') } } }
  t.deepEqual(readJson(join(HOME, '.docker/config.json')), expected)
  t.is(fs.statSync(join(HOME, '.docker')).mode & 0o777, 0o700)
})

test('a config file that cannot be parsed is neither overwritten nor quoted', async (t) => {
  const store = new CredentialStore('nas', { DOCKER_CONFIG: temporaryDirectory(t) })
  for (const text of ['{"auth": secret}', '[]', '{"auths": "secret"}']) {
    fs.writeFileSync(store.path, text)
    const { message } = await t.throwsAsync(store.save(LOGIN), { message: /config\.json: .*JSON/ })
    t.notRegex(message, /secret/)
    await t.throwsAsync(store.erase())
    t.is(fs.readFileSync(store.path, 'utf8'), text)
  }
})

test('a credential helper holds the secret, and credHelpers overrides credsStore', async (t) => {
  const directory = temporaryDirectory(t)
  const script =
    'case $1 in store) cat >"$0.json";; get) cat "$0.json";; erase) rm "$0.json";; esac'
  const helper = join(directory, 'docker-credential-file')
  fs.writeFileSync(helper, `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  const environment = { DOCKER_CONFIG: directory, PATH: `${directory}:/usr/bin:/bin` }
  const store = new CredentialStore('nas', environment)
  const config = { credsStore: 'absent', credHelpers: { nas: 'file' } }
  fs.writeFileSync(store.path, JSON.stringify(config))

  t.is(await store.save(LOGIN), 'helper')
  t.deepEqual(readJson(store.path), { ...config, auths: { nas: {} } })
  t.deepEqual(readJson(`${helper}.json`), { ServerURL: 'nas', Username: 'ann', Secret: 'p:wörd' })
  await store.save({ ...LOGIN, identityToken: 'token' })
  t.deepEqual(store.find(), { identitytoken: 'token' })
  t.true(await store.erase())
  t.is(store.find(), undefined)
  await t.throwsAsync(new CredentialStore('other.test', environment).save(LOGIN), {
    message: /docker-credential-absent: .*install it/,
  })
})

test('logout fails if the credential helper cannot erase the secret', async (t) => {
  const directory = temporaryDirectory(t)
  const script = '#!/bin/sh\necho "$ANSWER"; exit 1\n'
  fs.writeFileSync(join(directory, 'docker-credential-keys'), script, { mode: 0o755 })
  const config = { credsStore: 'keys', auths: { nas: {} } }
  fs.writeFileSync(join(directory, 'config.json'), JSON.stringify(config))
  const erase = (ANSWER: string): Promise<boolean> =>
    new CredentialStore('nas', { DOCKER_CONFIG: directory, PATH: directory, ANSWER }).erase()
  await t.throwsAsync(erase('the keyring is locked'), { message: /erase: the keyring is locked/ })
  t.true(await erase('credentials not found in native keychain'))
})
