/** Tests loading of stack files: variables, multiple files, unusual encodings and mistakes. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'ava'
import { array, assert, property, string } from 'fast-check'
import { shellWords } from '../formats/shell-words.ts'
import { loadStack, type LoadedStack } from './load.ts'
import { localFiles } from './local-files.ts'
import { buildServiceSpec } from './specs/service-spec.ts'
import { startOrder } from './start-order.ts'
import { dependenciesOf } from './start-order.ts'

const directory = mkdtempSync(join(tmpdir(), 'skein-compose-'))
test.after.always(() => rmSync(directory, { recursive: true }))

let folderCount = 0

/** Writes the files to a new directory and loads those whose names start with `stack`. */
function load(
  files: Readonly<Record<string, string | Buffer>>,
  environment: Readonly<Record<string, string>> = {},
): LoadedStack {
  const folder = join(directory, String(++folderCount))
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(folder, name)), { recursive: true })
    writeFileSync(join(folder, name), content)
  }
  const paths = Object.keys(files).filter((name) => name.startsWith('stack'))
  return loadStack(
    paths.map((name) => join(folder, name)),
    { access: localFiles, environment },
  )
}

const WEB = 'services:\n  web:\n    image: web:1\n'

/** Sets a service's environment variable to `text` and returns its interpolated value. */
function interpolatedValue(
  text: string,
  environment: Readonly<Record<string, string>> = {},
): unknown {
  const { stack } = load({ stack: `${WEB}    environment:\n      V: '${text}'\n` }, environment)
  return stack.services['web']?.environment?.['V']
}

test('variables support the shell’s operators and can be nested', (t) => {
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
    '$SET-web $NONE:-x': 'x-web :-x',
    '[$constructor]${toString:-a}': '[]a',
  }
  for (const [text, value] of Object.entries(forms))
    t.is(interpolatedValue(text, environment), value, text)
  const rejected: Readonly<Record<string, RegExp>> = {
    '${NONE:?say which}': /:5: services\.web\.environment\.V: .*NONE is missing a value: say which/,
    '${EMPTY:?}': /EMPTY is missing a value$/,
    '${SET': /"\$\{SET" is not a valid variable/,
    '${SET!x}': /"!x" cannot follow/,
  }
  for (const [text, message] of Object.entries(rejected)) {
    t.throws(() => interpolatedValue(text, environment), { message }, text)
  }
})

test('.env next to the first file supplies variables that the shell does not set', (t) => {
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

/** Loads a stack whose service takes the variable `V` from the given `.env` contents. */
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

test('a .env value that would be partly dropped causes an error or a warning', (t) => {
  const rejected: Readonly<Record<string, RegExp>> = {
    'A="1\n2"\nV=${NONE:?say which}': /\.env:3: V: .*NONE is missing a value: say which/,
    'V=${SET': /\.env:1: V: "\$\{SET" is not a valid variable/,
    'V="open\nW=1': /\.env:1: V: the closing " is missing/,
    'V="open\nW="1"': /\.env:1: V: there is text after the closing "/,
    "V='it''s'": /\.env:1: V: there is text after the closing '/,
  }
  for (const [text, message] of Object.entries(rejected)) {
    t.throws(() => loadDotEnv(text), { message }, text)
  }
  t.regex(
    loadDotEnv('\nV=pa$word').notices.join(),
    /\.env:2: V: the variable word is not set.*\$\$/,
  )
  const stack = 'include: [{path: db.yml, env_file: db.env}]\n'
  t.throws(() => load({ stack, 'db.yml': WEB }), { message: /db\.env: no such file or directory/ })
})

test('env_file values reach the container verbatim, with a warning for Compose’s syntax', (t) => {
  const lines = [
    'PLAIN=pa$$word#1',
    'A="one"',
    "B='#two' # note",
    'C=3 # note',
    'D=${A} ',
    'E="a # b"',
  ]
  const files = { 'web.env': lines.join('\n') }
  const { stack, notices } = load({ ...files, stack: `${WEB}    env_file: web.env\n` })
  const environment = Object.entries(stack.services['web']?.environment ?? {})
  t.deepEqual(
    environment.map((pair) => pair.join('=')),
    lines,
  )
  t.deepEqual(
    notices.map((notice) => /web\.env:(.*) stay in the value/.exec(notice)?.[1]),
    [
      '2: A, B, E: quotes',
      '3: B, C: trailing comments',
      '5: D: trailing spaces',
      '5: D: ${…} references',
    ],
  )
  const raw = load({ ...files, stack: `${WEB}    env_file: [{path: web.env, format: raw}]\n` })
  t.deepEqual([raw.stack.services['web']?.environment?.['A'], raw.notices], ['"one"', []])
})

test('notices report the settings that docker stack reads differently or ignores', (t) => {
  const stack = `${WEB}    restart: "no"
    environment: {PROXY: "", OWN: "", constructor: null}
    hostname: $PROXY-1
    entrypoint: []
    networks: {outer: {interface_name: eth1}}
networks: {outer: {external: true, internal: true}}`
  const loaded = load({ stack }, { PROXY: 'proxy' })
  t.deepEqual(loaded.stack.services['web']?.environment, { PROXY: '', OWN: '', constructor: null })
  const patterns = [
    /stack:6: services\.web\.hostname: .* write "\$\{PROXY\}-"/,
    /web: PROXY stays empty, although it is set in the shell/,
    /interface_name \(web\), empty entrypoint without a command \(web\)$/,
    /restart: "no" \(web\).*condition: none/,
    /external network outer: internal$/,
  ]
  t.is(loaded.notices.length, patterns.length)
  for (const [index, pattern] of patterns.entries()) t.regex(loaded.notices[index] ?? '', pattern)
})

/** Returns the published ports and the label with their addresses. Each list is in its own file. */
function publishedPorts(...lists: readonly string[]): unknown {
  const files = lists.map(
    (list, index) => [`stack${index}`, `${WEB}    ports: [${list}]\n`] as const,
  )
  const { stack, withLocation } = load(Object.fromEntries(files))
  const context = { stack, name: 'shop', secrets: new Map(), configs: new Map() }
  const { EndpointSpec, Labels } = withLocation(() => buildServiceSpec('web', context))
  return [EndpointSpec?.Ports?.map((port) => port.PublishedPort), Labels?.['skein.publish']]
}

test('the host addresses of ports become a label', (t) => {
  for (const [list, expected] of Object.entries({
    '"127.0.0.1:81:80", "::1:81:80"': [[81], '127.0.0.1:81:80,[::1]:81:80'],
    '"192.0.2.0/24::80/udp"': [[undefined], '192.0.2.0/24::80/udp'],
    '"[fd00::/64]:81-82:80"': [[81, 82], '[fd00::/64]:81:80,[fd00::/64]:82:80'],
    '{host_ip: 10.0.0.0/8, published: 81, target: 80, mode: host}': [[81], '10.0.0.0/8:81:80'],
    '"0.0.0.0:81:80", "[::]:82:80", ":83:80"': [[81, 82, 83], undefined],
  })) {
    t.deepEqual(publishedPorts(list), expected, list)
  }
  const message = /stack0:4: services\.web\.ports: port 80: "localhost" is not an IP address/
  t.throws(() => publishedPorts('"localhost:81:80"'), { message })
})

test("a later file replaces all of a port's addresses, and keeps those of other ports", (t) => {
  t.deepEqual(publishedPorts('"127.0.0.1:81:80", "[::1]:81:80", "82:80"', '"10.0.0.1:82:80"'), [
    [81, 82],
    '127.0.0.1:81:80,[::1]:81:80,10.0.0.1:82:80',
  ])
})

test('a file loads identically in every common editor encoding', (t) => {
  const text = `${WEB}    hostname: grün\n    command: |\n      a\n       b\n`
  const expected = load({ stack: text }).stack
  const utf16 = Buffer.from(`\uFEFF${text}`, 'utf16le')
  const forms = {
    'byte-order mark': `\uFEFF${text}`,
    CRLF: text.replaceAll('\n', '\r\n'),
    'UTF-16': utf16,
    'UTF-16 without a byte-order mark': utf16.subarray(2),
    'UTF-16, big-endian': Buffer.from(utf16).swap16(),
  }
  for (const [name, stack] of Object.entries(forms))
    t.deepEqual(load({ stack }).stack, expected, name)
})

test('an error names the file and line and says what to do', (t) => {
  const cases: readonly (readonly [string | Buffer, RegExp])[] = [
    [Buffer.from(`${WEB}    hostname: grün\n`, 'latin1'), /stack:4: invalid UTF-8/],
    [`${WEB}\thostname: a\n`, /stack:4: a tab is used for indentation: use spaces/],
    [
      `${WEB}    image: web:2\n`,
      /stack:4: services\.web\.image is defined twice; first defined on line 3/,
    ],
    [`${WEB}    labels: {__proto__: a}\n`, /stack:4: services\.web\.labels: .*is reserved/],
    [`${WEB}    sysctls: [__proto__=1]\n`, /stack:4: services\.web\.sysctls: .*is reserved/],
    [`${WEB}  __proto__: {image: a}\n`, /services: the name __proto__ is reserved/],
    [`${WEB}    hostnam: a\n`, /stack:4: services\.web\.hostnam: .*did you mean "hostname"\?/],
    [`${WEB}    ports: ["80:x"]\n`, /stack:4: services\.web\.ports\[0\]: invalid port "80:x"/],
    [
      `${WEB}    deploy:\n      replicas: some\n`,
      /stack:5: .*replicas: must be a non-negative integer/,
    ],
    [`${WEB}    deploy: {mode: globl}\n`, /stack:4: .*mode: must be one of replicated, global/],
    [`${WEB}    environment: text\n`, /stack:4: services\.web\.environment: must be a mapping/],
    [`${WEB}    extends: {service: x}\n`, /stack:4: services\.web\.extends: .* no service "x"/],
    [`${WEB}    <<: *none\n`, /stack:4: .*none/],
    [`${WEB}---\n${WEB}`, /stack:4: a second YAML document starts here/],
    ['', /stack:1: the file is empty/],
    ['```yaml\nservices:\n```\n', /stack:1: this line is a Markdown code fence/],
    [`a: &a [x, x]\nb: &b [${'*a, '.repeat(999)}]\nc: [${'*b, '.repeat(999)}]`, /more than 200000/],
  ]
  for (const [stack, message] of cases) {
    t.throws(() => load({ stack }), { message }, String(message))
  }
})

test('a service named constructor exists only if the file defines it', (t) => {
  const { services } = load({ stack: `${WEB}    depends_on: [constructor]\n` }).stack
  t.throws(() => dependenciesOf(services, 'web'), { message: /there is no service "constructor"/ })
})

test('later files override earlier ones', (t) => {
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

test('included files use their own directory, and profiles select services', (t) => {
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
    'Skipping service web: none of its profiles (public) is in COMPOSE_PROFILES.',
  ])
  const enabled = load(files, { COMPOSE_PROFILES: 'other,public' }).stack
  t.deepEqual(Object.keys(enabled.services), ['db', 'web'])
  const cycle = { stack: 'include: [stack]\n' }
  t.throws(() => load(cycle), { message: /stack:1: include: .*circular/ })
})

test('notices report ignored options and numbers that lose their leading zeros', (t) => {
  const { notices } = load({
    stack: `${WEB}    ipc: host\n    tmpfs: /run\n    container_name: a\n    environment: {M: 0440}\n`,
  })
  t.regex(notices[0] ?? '', /:7: services\.web\.environment\.M: the number 0440 becomes 288/)
  t.is(
    notices[1],
    'Ignoring unsupported options: ipc (web), tmpfs (web). To apply ipc, tmpfs, use skein deploy.',
  )
  t.regex(notices[2] ?? '', /^Ignoring deprecated option container_name: /)
})

test('services start after their dependencies, and the error for a cycle names its services', (t) => {
  const text = (dependencies: Readonly<Record<string, string>>): string =>
    `services:\n${Object.entries(dependencies)
      .map(([name, others]) => `  ${name}: {image: x, depends_on: ${others}}\n`)
      .join('')}`
  const order = (dependencies: Readonly<Record<string, string>>): string[][] => {
    const { stack, withLocation } = load({ stack: text(dependencies) })
    return withLocation(() => startOrder(stack.services))
  }
  const dependencies = { a: '[b, c]', b: '{c: {condition: service_healthy}}', c: '[]', d: '[]' }
  t.deepEqual(order(dependencies), [['c', 'd'], ['b'], ['a']])
  t.throws(() => order({ a: '[b]', b: '[c]', c: '[b]' }), {
    message: /stack:3: services\.b\.depends_on: dependency cycle: b → c → b$/,
  })
  t.throws(() => order({ a: '[x]' }), { message: /stack:2: .*there is no service "x"/ })
  t.deepEqual(order({ a: '{x: {required: false}}' }), [['a']])
})

test('options that docker stack does not support are still applied to the service', (t) => {
  const { stack, withLocation } = load({
    stack: `${WEB}    group_add: [20]\n    oom_score_adj: 5\n    dns_opt: [ndots:1]\n    scale: 3\n`,
  })
  const noIds = new Map<string, string>()
  const context = { stack, name: 'st', secrets: noIds, configs: noIds }
  const spec = withLocation(() => buildServiceSpec('web', context))
  const { Groups, OomScoreAdj, DNSConfig } = spec.TaskTemplate.ContainerSpec
  t.deepEqual([Groups, OomScoreAdj, DNSConfig], [['20'], 5, { Options: ['ndots:1'] }])
  t.deepEqual(spec.Mode, { Replicated: { Replicas: 3 } })
})

test('quoting a command word by word and splitting it again returns the same words', async (t) => {
  const quoted = (word: string): string => `"${word.replaceAll(/["\\]/g, '\\$&')}"`
  await assert(
    property(array(string()), (words) => {
      t.deepEqual(shellWords(words.map(quoted).join(' ')), words)
    }),
  )
  t.is(shellWords("it's"), undefined)
})
