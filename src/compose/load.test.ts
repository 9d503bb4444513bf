/** Stack files as people write them: variables, several files, odd encodings, mistakes. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'ava'
import { array, assert, property, string } from 'fast-check'
import { shellWords } from '../formats/shell-words.ts'
import { loadStack } from './load.ts'
import type { LoadedStack } from './load.ts'
import { serviceSpec } from './specs/service-spec.ts'
import { startOrder } from './start-order.ts'

const directory = mkdtempSync(join(tmpdir(), 'skein-compose-'))
test.after.always(() => rmSync(directory, { recursive: true }))

let folders = 0

/** Loads the files of a new folder that are called `stack…`. */
function load(
  files: Readonly<Record<string, string | Buffer>>,
  environment: Readonly<Record<string, string>> = {},
): LoadedStack {
  const folder = join(directory, String(++folders))
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(folder, name)), { recursive: true })
    writeFileSync(join(folder, name), content)
  }
  const paths = Object.keys(files).filter((name) => name.startsWith('stack'))
  return loadStack(
    paths.map((name) => join(folder, name)),
    { environment },
  )
}

const WEB = 'services:\n  web:\n    image: web:1\n'

/** The value of a service's variable `V` that is written as `text`. */
function variable(text: string, environment: Readonly<Record<string, string>> = {}): unknown {
  const { stack } = load({ stack: `${WEB}    environment:\n      V: '${text}'\n` }, environment)
  return stack.services['web']?.environment?.['V']
}

test('variables have the forms of a shell, one in the other', (t) => {
  const environment = { SET: 'x', EMPTY: '' }
  const forms: Readonly<Record<string, string>> = {
    '$SET ${SET} $$SET $${SET}': 'x x $SET ${SET}',
    '[$NONE][${NONE}]': '[][]',
    '${SET:-a}${EMPTY:-b}${NONE:-c}': 'xbc',
    '${SET-a}${EMPTY-b}${NONE-c}': 'xc',
    '${SET:+a}${EMPTY:+b}${NONE:+c}': 'a',
    '${SET+a}${EMPTY+b}${NONE+c}': 'ab',
    '${SET:?e}${EMPTY?e}': 'x',
    '${NONE:-${EMPTY:-${SET}y}}': 'xy',
    '${NONE:-{{.Node.Hostname}}}': '{{.Node.Hostname}}',
    '[ $? -eq 0 ] $1 $(date) $ $$$ 5$': '[ $? -eq 0 ] $1 $(date) $ $$ 5$',
    '[$constructor]${toString:-a}': '[]a',
  }
  for (const [text, value] of Object.entries(forms)) t.is(variable(text, environment), value, text)
  const refused: Readonly<Record<string, RegExp>> = {
    '${NONE:?say which}': /:5: services\.web\.environment\.V: .*NONE is needed: say which/,
    '${EMPTY:?}': /EMPTY is needed$/,
    '$SET-web': /read in two ways: write "\$\{SET\}-"/,
    '${SET': /"\$\{SET" is no variable/,
    '${SET!x}': /"!x" cannot follow/,
  }
  for (const [text, message] of Object.entries(refused)) {
    t.throws(() => variable(text, environment), { message }, text)
  }
})

test('.env beside the first file sets what the shell does not', (t) => {
  const env = [
    '# comment',
    'export A=from file # comment',
    "B='$A'",
    'C="$A\\n${D:-d}"',
    'SHELL_HAS=file',
    'MULTI="one',
    'two"',
  ].join('\r\n')
  const stack = `${WEB}    environment: {V: "$A|$B|$C|$SHELL_HAS|$MULTI"}\n`
  const loaded = load({ stack, '.env': `\uFEFF${env}` }, { SHELL_HAS: 'shell' })
  t.is(loaded.stack.services['web']?.environment?.['V'], 'from file|$A|from file\nd|shell|one\ntwo')
  t.throws(() => load({ stack, '.env': 'A=1\n=2\n' }), { message: /\.env:2: .*NAME=value/ })
})

/** Loads a stack whose service gets the variable `V` of this `.env` file. */
function loadDotEnv(text: string): LoadedStack {
  const environment = { SET: 'x', EMPTY: '', RAW: String.raw`a\nb\c$SET` }
  return load({ stack: `${WEB}    environment: {V: "$V"}\n`, '.env': text }, environment)
}

test('.env interpolates like a stack file, and never changes a substituted value', (t) => {
  const values: Readonly<Record<string, string>> = {
    'V=pa$$word': 'pa$word',
    'V="pa$$word"': 'pa$word',
    "V='pa$$word'": 'pa$$word',
    'V=$2y$05$.x$': '$2y$05$.x$',
    'V=${NONE:-${EMPTY:-deep}}': 'deep',
    'V=${SET:+a}${EMPTY:+b}${EMPTY-c}${SET:?d}': 'ax',
    'V=$SET-web': 'x-web',
    'V="${RAW}"': String.raw`a\nb\c$SET`,
    'A=$$SET\nV=$A': '$SET',
    'V=a\\$SET\\n': 'a$SET\\n',
    'V="\\$SET \\\\$SET \\"\\t"': '$SET \\x "\t',
    'V="C:\\dir\\x"': 'C:\\dir\\x',
    "V='C:\\dir\\'\nW='b'": 'C:\\dir\\',
    "V='it\\'s' # comment": "it's",
    'V = "a # b"  # comment': 'a # b',
    'V: a=b': 'a=b',
  }
  for (const [text, value] of Object.entries(values)) {
    const { stack, notices } = loadDotEnv(text)
    t.deepEqual([stack.services['web']?.environment?.['V'], notices], [value, []], text)
  }
})

test('.env refuses or reports a value that would lose text', (t) => {
  const refused: Readonly<Record<string, RegExp>> = {
    'A="1\n2"\nV=${NONE:?say which}': /\.env:3: V: .*NONE is needed: say which/,
    'V=${SET': /\.env:1: V: "\$\{SET" is no variable/,
    'V="open\nW=1': /\.env:1: V: the closing " is missing/,
    'V="open\nW="1"': /\.env:1: V: there is text after the closing "/,
    "V='it''s'": /\.env:1: V: there is text after the closing '/,
  }
  for (const [text, message] of Object.entries(refused)) {
    t.throws(() => loadDotEnv(text), { message }, text)
  }
  t.regex(
    loadDotEnv('\nV=pa$word').notices.join(),
    /\.env:2: V: the variable word is not set.*\$\$/,
  )
  const stack = 'include: [{path: db.yml, env_file: db.env}]\n'
  t.throws(() => load({ stack, 'db.yml': WEB }), { message: /db\.env: there is no such file/ })
})

test('an env_file reaches the container as it is written, as with docker stack', (t) => {
  const { stack } = load({ stack: `${WEB}    env_file: web.env\n`, 'web.env': 'V="pa$$word$X"' })
  t.is(stack.services['web']?.environment?.['V'], '"pa$$word$X"')
})

test('a notice names values that Docker replaces without saying so', (t) => {
  const stack = `${WEB}    restart: "no"\n    environment: {PROXY: "", OWN: "", constructor: null}\n`
  const loaded = load({ stack }, { PROXY: 'http://proxy' })
  const environment = { PROXY: 'http://proxy', OWN: '', constructor: null }
  t.deepEqual(loaded.stack.services['web']?.environment, environment)
  t.is(loaded.notices.length, 2)
  t.regex(loaded.notices[0] ?? '', /web: the empty variable PROXY takes its value from the shell/)
  t.regex(loaded.notices[1] ?? '', /restart: "no" \(web\).*condition: none/)
})

test('a port on one host address is refused instead of being opened on all', (t) => {
  const published = (port: string): unknown => {
    const { stack, located } = load({ stack: `${WEB}    ports: [${port}]\n` })
    const context = { stack, name: 'shop', secrets: new Map(), configs: new Map() }
    const spec = located(() => serviceSpec('web', context))
    return spec.EndpointSpec?.Ports?.map((one) => one.PublishedPort)
  }
  for (const port of [
    '"127.0.0.1:8091:80"',
    '"192.0.2.1::80/udp"',
    '"[::1]:8091-8092:80-81"',
    '"::1:8091:80"',
    '"localhost:8091:80"',
    '{host_ip: 127.0.0.1, published: 8091, target: 80, mode: host}',
    '{host_ip: "fe80::1", target: 80}',
  ]) {
    const message = /stack:4: services\.web\.ports: .*on one host address.*Remove the address/
    t.throws(() => published(port), { message }, port)
  }
  for (const port of [
    '"0.0.0.0:8091:80"',
    '"[::]:8091:80"',
    '":8091:80"',
    '{host_ip: "::", published: 8091, target: 80}',
  ]) {
    t.deepEqual(published(port), [8091], port)
  }
})

test('a file reads the same in every encoding in which editors save it', (t) => {
  const text = `${WEB}    hostname: grün\n    command: |\n      a\n       b\n`
  const expected = load({ stack: text }).stack
  const utf16 = Buffer.from(`\uFEFF${text}`, 'utf16le')
  const forms = {
    'byte-order mark': `\uFEFF${text}`,
    CRLF: text.replaceAll('\n', '\r\n'),
    'UTF-16': utf16,
    'UTF-16, without a mark': utf16.subarray(2),
    'UTF-16, the other order': Buffer.from(utf16).swap16(),
  }
  for (const [name, stack] of Object.entries(forms))
    t.deepEqual(load({ stack }).stack, expected, name)
})

test('a mistake is told with its file, its line and what to do', (t) => {
  const faults: readonly (readonly [string | Buffer, RegExp])[] = [
    [Buffer.from(`${WEB}    hostname: grün\n`, 'latin1'), /stack:4: is not text in UTF-8/],
    [`${WEB}\thostname: a\n`, /stack:4: a tab is used for indentation: use spaces/],
    [`${WEB}    image: web:2\n`, /stack:4: services\.web\.image stands .* the first is in line 3/],
    [`${WEB}    hostnam: a\n`, /stack:4: services\.web\.hostnam: .*is "hostname" meant\?/],
    [`${WEB}    ports: ["80:x"]\n`, /stack:4: services\.web\.ports\[0\]: "80:x" is no port/],
    [`${WEB}    deploy:\n      replicas: some\n`, /stack:5: .*replicas: must be a whole number/],
    [`${WEB}    deploy: {mode: globl}\n`, /stack:4: .*mode: must be one of replicated, global/],
    [`${WEB}    environment: text\n`, /stack:4: services\.web\.environment: must be a mapping/],
    [`${WEB}    extends: {service: x}\n`, /stack:4: services\.web\.extends: Support for `extends`/],
    [`${WEB}    <<: *none\n`, /stack:4: .*none/],
    [`${WEB}---\n${WEB}`, /stack:4: a second document begins here/],
    ['', /stack:1: the file is empty/],
    ['```yaml\nservices:\n```\n', /stack:1: a fence of Markdown/],
    [`a: &a [x, x]\nb: &b [${'*a, '.repeat(999)}]\nc: [${'*b, '.repeat(999)}]`, /more than 200000/],
  ]
  for (const [stack, message] of faults) {
    t.throws(() => load({ stack }), { message }, String(message))
  }
})

test('later files change earlier ones', (t) => {
  const first = `
services:
  web:
    image: web:1
    environment: [A=1, B=2]
    ports: ["80:80", "443:443"]
    networks: {front: {aliases: [x]}}
    dns: [10.0.0.1]
    command: [a]
  db: {image: db}
networks:
  front: {attachable: true}
`
  const second = `
services:
  web:
    environment: {B: 3, A: !reset null}
    ports: ["443:8443"]
    networks: {front: {aliases: [y]}}
    dns: !override [10.0.0.2]
    command: [b]
  db: !reset null
networks:
  front: {labels: {a: b}}
`
  const { stack } = load({ 'stack1.yml': first, 'stack2.yml': second })
  t.deepEqual(Object.keys(stack.services), ['web'])
  const { web } = stack.services
  t.deepEqual(web?.environment, { B: '3' })
  t.deepEqual(
    web?.ports?.map((port) => port.target),
    [80, 8443],
  )
  t.deepEqual(web?.networks, { front: { aliases: ['x', 'y'] } })
  t.deepEqual([web?.dns, web?.command], [['10.0.0.2'], ['b']])
  t.deepEqual(stack.networks, { front: { attachable: true, labels: { a: 'b' } } })
})

test('included files have their own directory, and profiles choose services', (t) => {
  const files = {
    stack: `include: [db/db.yml]\n${WEB}    profiles: [public]\n`,
    'db/db.yml': 'services:\n  db:\n    image: db:$VERSION\n    volumes: ["./data:/data"]\n',
    'db/.env': 'VERSION=5',
  }
  const { stack, notices } = load(files)
  t.deepEqual(Object.keys(stack.services), ['db'])
  t.is(stack.services['db']?.image, 'db:5')
  t.regex(stack.services['db']?.volumes?.[0]?.source ?? '', /\/db\/data$/)
  t.deepEqual(notices, [
    'Leaving out service web: COMPOSE_PROFILES names none of its profiles (public).',
  ])
  const chosen = load(files, { COMPOSE_PROFILES: 'other,public' }).stack
  t.deepEqual(Object.keys(chosen.services), ['db', 'web'])
  const circle = { stack: 'include: [stack]\n' }
  t.throws(() => load(circle), { message: /stack:1: include: .*without end/ })
})

test('options without effect are named, and numbers that lose their zeros', (t) => {
  const { notices } = load({
    stack: `${WEB}    privileged: true\n    tmpfs: /run\n    container_name: a\n    environment: {M: 0440}\n`,
  })
  t.regex(notices[0] ?? '', /:7: services\.web\.environment\.M: the number 0440 becomes 288/)
  t.is(notices[1], 'Ignoring unsupported options: privileged (web), tmpfs (web)')
  t.regex(notices[2] ?? '', /^Ignoring deprecated option container_name: /)
})

test('services come after those that they depend on; a circle is refused with its names', (t) => {
  const text = (needs: Readonly<Record<string, string>>): string =>
    `services:\n${Object.entries(needs)
      .map(([name, others]) => `  ${name}: {image: x, depends_on: ${others}}\n`)
      .join('')}`
  const order = (needs: Readonly<Record<string, string>>): string[][] => {
    const { stack, located } = load({ stack: text(needs) })
    return located(() => startOrder(stack.services))
  }
  const needs = { a: '[b, c]', b: '{c: {condition: service_healthy}}', c: '[]', d: '[]' }
  t.deepEqual(order(needs), [['c', 'd'], ['b'], ['a']])
  t.throws(() => order({ a: '[b]', b: '[c]', c: '[b]' }), {
    message: /stack:3: services\.b\.depends_on: .* in a circle: b → c → b$/,
  })
  t.throws(() => order({ a: '[x]' }), { message: /stack:2: .*there is no service "x"/ })
  t.deepEqual(order({ a: '{x: {required: false}}' }), [['a']])
})

test('what docker stack has no place for reaches the service', (t) => {
  const { stack, located } = load({
    stack: `${WEB}    group_add: [20]\n    oom_score_adj: 5\n    dns_opt: [ndots:1]\n    scale: 3\n`,
  })
  const none = new Map<string, string>()
  const context = { stack, name: 'st', secrets: none, configs: none }
  const spec = located(() => serviceSpec('web', context))
  const { Groups, OomScoreAdj, DNSConfig } = spec.TaskTemplate.ContainerSpec
  t.deepEqual([Groups, OomScoreAdj, DNSConfig], [['20'], 5, { Options: ['ndots:1'] }])
  t.deepEqual(spec.Mode, { Replicated: { Replicas: 3 } })
})

test('a command that is quoted word by word comes back whole', (t) => {
  const quoted = (word: string): string => `"${word.replaceAll(/["\\]/g, '\\$&')}"`
  assert(
    property(array(string()), (words) => {
      t.deepEqual(shellWords(words.map(quoted).join(' ')), words)
    }),
  )
  t.is(shellWords("it's"), undefined)
})
