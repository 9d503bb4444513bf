/**
 * Collects JSON fields and column headers from a one-node swarm that has one object of each kind.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { CliSession } from '../../scripts/docs/cli-session.ts'
import { api, until } from '../../scripts/daemon-process.ts'
import { IMAGE, demoImage, type TestSwarm } from '../harness/swarm.ts'

const STACK = `services:\n  idle:\n    image: ${IMAGE}\n    deploy:\n      replicas: 0\n`

/** Setup commands. Each runs only if the release supports it. */
const SETUP = [
  'swarm init',
  'image load --input IMAGE_FILE',
  'network create --driver overlay --label a=b net',
  'secret create --label a=b token STACK_FILE',
  'config create --label a=b settings STACK_FILE',
  'volume create --label a=b data',
  'stack deploy --detach --compose-file STACK_FILE app',
  `service create --detach --name web --label a=b --env A=b --network net --publish 8173:80 ${IMAGE}`,
  'swarm join-token create north --label a=b --max-uses 2',
  'trust init',
  'bundle create --compose-file STACK_FILE --name shop --output BUNDLE_FILE',
  'bundle publish CHANNEL BUNDLE_FILE',
  'bundle follow CHANNEL',
]

/** Commands that print a table, or JSON with `--format json`. */
const TABLE_COMMANDS = [
  ...['config', 'context', 'image', 'network', 'node', 'secret', 'service', 'stack', 'volume'].map(
    (group) => `${group} ls`,
  ),
  ...['alert ls', 'bundle ls', 'node floating-ips', 'swarm join-token ls', 'volume ls --all-nodes'],
  'timeline --kind=service-created',
  ...['audit', 'ps', 'node ps', 'service ps web', 'stack services app', `image history ${IMAGE}`],
]

/** Commands whose default output is not a table. */
const REPORT_COMMANDS = [
  ...['info', 'status', 'version', 'context inspect', 'node inspect self', 'service inspect web'],
  ...['network inspect net', 'secret inspect token', 'config inspect settings'],
  ...['volume inspect data', `image inspect ${IMAGE}`, `image plan ${IMAGE}`],
  'bundle status shop',
]

/** Forms that a command gained in a later release, each with a route that came with it. */
const COMMAND_FORMS: Readonly<Record<string, string>> = {
  'swarm join-token create': 'POST /skein/swarm/labelled-tokens',
  'swarm join-token ls': 'GET /skein/swarm/labelled-tokens',
  'volume ls --all-nodes': 'GET /skein/volumes',
}

/** Routes that return JSON. Each is followed by the values to use for its parameters. */
const JSON_ROUTES = [
  ...['/version', '/info', '/swarm', '/swarm/unlockkey', '/system/df', '/nodes', '/tasks'],
  ...['/services', '/networks', '/secrets', '/configs', '/volumes', '/images/json'],
  ...['/containers/json', '/skein/links', '/services/{id} web', '/networks/{id} net'],
  ...['/secrets/{id} token', '/configs/{id} settings', '/volumes/{name} data'],
  ...[`/images/{name*}/json ${IMAGE}`, `/images/{name*}/history ${IMAGE}`],
  ...['/skein/alerts', '/skein/bundles', '/skein/images', '/skein/mesh', '/skein/policy'],
  ...['/skein/ports', '/skein/status', '/skein/ui/tokens', '/skein/services/{id}/last-update web'],
  '/containers/{name}/json CONTAINER',
  ...['/skein/channels', '/skein/floating-ips', '/skein/timeline?kind=service-created'],
  ...['/skein/swarm/labelled-tokens', '/skein/swarm/labelled-tokens/{name} north'],
  ...['/skein/stacks/{name}/definition app', '/skein/nodes/{node}/paths?path=/missing n1'],
  ...['/skein/volumes', '/skein/volumes/{name}/locations data', '/skein/nodes/{node}/volumes n1'],
  '/skein/nodes/{node}/volumes/{name} n1 data',
  '/skein/nodes/{node}/volumes/{name}/locations n1 data',
]

/** Fields whose contents depend on the host or on timing. Only their names are recorded. */
const VARIABLE_FIELDS = /\.(?:Warnings|SecurityOptions|DriverStatus|Runtimes|Problems)$/

/** Labels that a node has only if optional programs are installed. */
const OPTIONAL_LABELS = /^skein\.runtimes/

/** Matches keys that are generated IDs. */
const ID = /^[\da-z]{25,}$/

interface Target {
  readonly cli: CliSession
  readonly swarm: TestSwarm
  /** The commands, flags and routes of the release. */
  readonly offered: ReadonlySet<string>
}

interface Output {
  readonly columns: string[]
  readonly fields: string[]
}

export async function listOutput(target: Target): Promise<Output> {
  await populate(target)
  const fields = await listResponseFields(target)
  const outputs: Output[] = []
  for (const line of [...TABLE_COMMANDS, ...REPORT_COMMANDS]) {
    outputs.push(await listCommandOutput(target, line))
  }
  // `bundle ls` has fewer columns if the swarm follows no channel.
  if (target.offered.has('skein bundle unfollow')) {
    await target.cli.output(['bundle', 'unfollow', 'shop'])
    outputs.push(await listCommandOutput(target, 'bundle ls'))
  }
  return {
    columns: outputs.flatMap((output) => output.columns),
    fields: [...fields, ...outputs.flatMap((output) => output.fields)],
  }
}

async function listCommandOutput({ cli, offered }: Target, line: string): Promise<Output> {
  const output: Output = { columns: [], fields: [] }
  const command = findCommand(offered, line)
  if (command === undefined) return output
  const args = line.split(' ')
  const label = line in COMMAND_FORMS ? `skein ${line}` : command
  const isTable = TABLE_COMMANDS.includes(line)
  if (isTable) {
    const [header = ''] = (await cli.output(args)).split('\n')
    const names = header.trim().split(/ {2,}/)
    output.columns.push(...names.map((name, index) => `${label}: column ${index + 1} is ${name}`))
  }
  if (!offered.has(`${command} --format VALUE`)) return output
  // `status` exits with an error when it finds a problem, and still prints its report.
  const { stdout } = await cli.run([...args, '--format', 'json'])
  const documents = isTable ? stdout.split('\n') : [stdout]
  for (const document of documents.filter(Boolean)) {
    output.fields.push(...listFields(`${label} `, JSON.parse(document)))
  }
  return output
}

async function populate({ cli, swarm, offered }: Target): Promise<void> {
  const stackFile = join(swarm.directory, 'stack.yml')
  writeFileSync(stackFile, STACK)
  const files: Record<string, string> = {
    STACK_FILE: stackFile,
    IMAGE_FILE: await demoImage(),
    BUNDLE_FILE: join(swarm.directory, 'shop.skein'),
    CHANNEL: join(swarm.directory, 'channel'),
  }
  for (const line of SETUP) {
    if (findCommand(offered, line) === undefined) continue
    await cli.output(line.split(' ').map((word) => files[word] ?? word))
  }
  await swarm.untilRunning(swarm.node(0), 1)
  // Gives the service a previous spec without replacing its task.
  await cli.output(['service', 'update', '--detach', '--label-add', 'c=d', 'web'])
}

/** Returns the command that `line` runs, such as `skein service ps`, if the release has it. */
function findCommand(offered: ReadonlySet<string>, line: string): string | undefined {
  const form = Object.entries(COMMAND_FORMS).find(([words]) => line.startsWith(words))
  if (form !== undefined && !offered.has(form[1])) return undefined
  const words = line.split(' ', 2).filter((word) => !word.startsWith('-'))
  const command = `skein ${words.join(' ')}`
  return offered.has(command) ? command : undefined
}

async function listResponseFields({ swarm, offered }: Target): Promise<string[]> {
  const get = (path: string): Promise<unknown> => api(swarm.node(0).socket, 'GET', path)
  const fields: string[] = []
  for (const entry of JSON_ROUTES) {
    const [target = '', ...names] = entry.split(' ')
    const pattern = target.replace(/\?.*/, '')
    if (!offered.has(`GET ${pattern}`)) continue
    const values = names.includes('CONTAINER') ? [await firstContainer(get)] : names
    const path = values.reduce((partial, value) => partial.replace(/\{.*?\}/, value), target)
    try {
      fields.push(...listFields(`GET ${pattern} `, await get(path)))
    } catch (error) {
      // In release 0.1.0, some routes always responded with 404. Ignoring a 404 is safe, because
      // the test reports any recorded fields that are missing.
      if (!String(error).includes(': 404 ')) throw error
    }
  }
  return fields
}

function firstContainer(get: (path: string) => Promise<unknown>): Promise<string> {
  return until('the task to be listed as a container', async () => {
    const containers = (await get('/containers/json')) as readonly { readonly Id: string }[]
    return containers[0]?.Id
  })
}

// Yields two entries for each field: its path, and its path followed by its type. The second entry
// is omitted if the value is null.
function* listFields(path: string, value: unknown): Generator<string> {
  if (VARIABLE_FIELDS.test(path)) return
  if (value !== null) yield `${path}: ${Array.isArray(value) ? 'array' : typeof value}`
  if (Array.isArray(value)) {
    for (const item of value) yield* listFields(`${path}[]`, item)
  } else if (typeof value === 'object' && value !== null) {
    for (const [key, member] of Object.entries(value)) {
      if (OPTIONAL_LABELS.test(key)) continue
      const field = `${path}.${ID.test(key) ? '<id>' : key}`
      yield field
      yield* listFields(field, member)
    }
  }
}
