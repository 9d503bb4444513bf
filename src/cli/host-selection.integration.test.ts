/** Checks that every command talks to the selected daemon, or says that it does not. */
import { once } from 'node:events'
import { mkdir, mkdtemp, rm, stat, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { withoutSsh } from '../base/testing/without-ssh.ts'
import { COMMANDS, GROUPS } from './commands.ts'
import type { Entry } from './parser/entry.ts'
import { run } from './run.ts'

// The commands run in this process, and `machine` takes the placeholder `x` for a host.
Object.assign(process.env, withoutSsh())

const directory = await mkdtemp(join(tmpdir(), 'skein-hosts-'))
const [socket, file] = [join(directory, 'api.sock'), join(directory, 'files', 'stack.yml')]
await mkdir(join(directory, 'files'))
await writeFile(file, 'services: {web: {image: "web:1"}}')
await writeFile(join(directory, 'files', 'Dockerfile'), 'FROM scratch')
await writeFile(join(directory, 'files', 'policy.yml'), 'admission: {privileged: warn}')

/** A daemon that counts its requests and refuses them all. */
let requestCount = 0
const server = createServer((_request, response) => {
  requestCount += 1
  response.writeHead(500, { Connection: 'close' }).end('{"message":"refused"}')
}).listen(socket)
await once(server, 'listening')
test.after.always(async () => {
  server.close()
  await rm(directory, { recursive: true })
})

interface Outcome {
  readonly exitCode: number
  readonly output: string
  readonly hasReachedDaemon: boolean
}

async function type(line: string, variables: object = {}): Promise<Outcome> {
  let output = ''
  const write = (text: string): void => void (output += text)
  const before = requestCount
  const exitCode = await run(line.trim().split(/ +/), {
    console: { isTerminal: false, columns: 80, write, writeError: write },
    environment: { HOME: directory, ...variables },
    now: () => Date.now(),
    interruption: () => new AbortController().signal,
  })
  return { exitCode, output, hasReachedDaemon: requestCount > before }
}

test.before(() => type(`context create ship --host ${socket}`))

/** Arguments for the commands that do not get far enough with `x` for each required one. */
const ARGUMENTS: Readonly<Record<string, string>> = {
  __complete: '-- service logs x',
  'alert add': '--webhook http://127.0.0.1/x',
  build: join(directory, 'files'),
  'image build': join(directory, 'files'),
  'bundle follow': '/x',
  cp: `x:/x ${directory}`,
  daemon: '--balancer x',
  deploy: `-c ${file}`,
  doctor: 'x',
  'identity update': '--trust-domain x',
  import: file,
  'image import': file,
  'key create': 'x --stack x',
  'key update': 'x --allow port=80',
  load: `-i ${file}`,
  'image load': `-i ${file}`,
  login: '-u x -p x localhost',
  'config create': `x ${file}`,
  'config rotate': `x ${file}`,
  'secret create': `x ${file}`,
  'secret rotate': `x ${file}`,
  'node update': '--label-add x=x x',
  'port-forward': 'x 80',
  'policy apply': join(directory, 'files', 'policy.yml'),
  'service scale': 'x=1',
  'stack deploy': `-c ${file} x`,
  'support-bundle': `--force -o ${file}.tar.gz`,
  'swarm join': '--token x x',
  'swarm join-token': 'worker',
  'swarm update': '--task-history-limit 1',
  save: `-o ${file}.tar x`,
  'image save': `-o ${file}.tar x`,
  'trust revoke': 'x',
  'trust rm': 'x',
  'trust sign': 'x',
  'trust verify': 'x',
  'volume backup': `-o ${file}.tar x`,
  'volume restore': `-i ${file} x`,
  'volume copy': '--from x --to y x',
}

/** Commands that use this process's standard input. Their own tests select a daemon. */
const INTERACTIVE = new Set(['swarm restore', 'swarm unlock', 'system dial-stdio'])

/** Commands that report the selection instead of connecting. */
const REPORTING = new Set(['context inspect', 'context ls', 'context show'])

/** Commands that log in to the host that they are given, and refuse a selection. */
const OVER_SSH = new Set(['machine init'])

/** Commands that first need a key or a signed file. Their own tests select a daemon. */
const SIGNED = new Set(['bundle apply', 'bundle create'])

const ENTRIES: readonly (readonly [string, Entry])[] = [
  ...Object.entries(COMMANDS),
  ...Object.entries(GROUPS).flatMap(([group, { entries }]) =>
    Object.entries(entries).map(([name, entry]) => [`${group} ${name}`, entry] as const),
  ),
]

test.serial('every command uses the selected daemon, or says that it is local', async (t) => {
  const selections = [
    [`-H ${socket}`, { SKEIN_HOST: join(directory, 'other.sock') }],
    ['-c ship', { SKEIN_HOST: join(directory, 'other.sock') }],
    ['', { SKEIN_HOST: socket }],
  ] as const
  const ignoring: string[] = []
  for (const [name, entry] of ENTRIES) {
    if ([INTERACTIVE, REPORTING, OVER_SSH, SIGNED].some((set) => set.has(name))) continue
    const args = ARGUMENTS[name] ?? 'x '.repeat((await entry.load()).minimum)
    const isLocal = (await type(`help ${name}`)).output.includes('acts on this machine')
    for (const [flags, variables] of selections) {
      const { output, hasReachedDaemon } = await type(`${flags} ${name} ${args}`, variables)
      const isExplained = isLocal && (flags === '' || output.includes('does not use --'))
      if (!hasReachedDaemon && !isExplained) ignoring.push(`${flags} ${name}: ${output}`)
    }
  }
  t.deepEqual(ignoring, [])
})

test.serial('the context commands report the selected context', async (t) => {
  t.is((await type('-c ship context show')).output, 'ship\n')
  t.regex((await type('context ls', { SKEIN_CONTEXT: 'ship' })).output, /^ship \*/m)
  const inspect = 'context inspect --format {{.Name}}={{.Endpoints.docker.Host}}'
  t.is((await type(`-c ship ${inspect}`)).output, `ship=unix://${socket}\n`)
  t.is((await type(`-H ssh://boat ${inspect}`)).output, 'default=ssh://boat\n')
})

test.serial('purge and doctor refuse to act on this machine in place of another', async (t) => {
  const data = join(directory, 'files')
  const purge = await type(`-H ssh://boat daemon --purge --data-dir ${data}`)
  t.is(purge.exitCode, 1)
  t.regex(purge.output, /on this machine, not the data of ssh:\/\/boat/)
  await t.notThrowsAsync(stat(file))
  const doctor = await type('-H ssh://boat doctor')
  t.is(doctor.exitCode, 1)
  t.regex(doctor.output, /can check only the machine that it runs on/)
})
