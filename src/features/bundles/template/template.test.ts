import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { Variables } from '../../../compose/interpolate.ts'
import { secretOrConfigBody } from '../../../compose/specs/object-specs.ts'
import { findClearText } from './clear-text.ts'
import { packTemplate } from './pack-template.ts'
import { loadSiteStack, type Site, type SiteStack } from './site-stack.ts'
import { templateSchema, type Template } from './template.ts'
import { packParts } from '../../../stack/mounts/archives.ts'
import { localFiles } from '../../../compose/local-files.ts'

type Files = Readonly<Record<string, string>>

function directoryWith(t: ExecutionContext, files: Files): string {
  const directory = mkdtempSync(join(tmpdir(), 'skein-template-'))
  t.teardown(() => rmSync(directory, { recursive: true }))
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, name)), { recursive: true })
    writeFileSync(join(directory, name), text)
  }
  return directory
}

function pack(
  t: ExecutionContext,
  files: Files,
  environment: Variables = {},
  notSecret: string[] = [],
): Template {
  const path = join(directoryWith(t, files), 'app/stack.yml')
  return packTemplate([path], { environment, notSecret, chooseName: () => 'shop' }).template
}

function atSite(template: Template, site: Partial<Site> = {}): SiteStack {
  const empty = { variables: {}, hasEnvFile: true, directory: '/nonexistent' }
  return loadSiteStack('shop', template, {
    ...empty,
    secretFiles: new Map(),
    secrets: new Set(),
    ...site,
  })
}

function secretText({ loaded }: SiteStack, key: string): string {
  const { Data } = secretOrConfigBody(loaded.stack, 'secrets', key, { ...loaded, name: 'shop' })
  return Buffer.from(Data, 'base64').toString()
}

const SHOP: Files = {
  'app/.env': 'TAG=7\nSITE=laptop\nAPI=from-the-laptop\n',
  'app/stack.yml': `
include: [../db/db.yml]
services:
  web:
    extends: { file: base.yml, service: base }
    image: web:\${TAG}
    env_file: web.env
    environment: ['SITE=\${SITE}', DEBUG]
    ports: ['\${PORT:-80}:80']
    deploy: { replicas: '\${COUNT:?how many}' }
    configs: [page]
    secrets: [api, db, url]
configs:
  page: { file: ./conf/page.html }
secrets:
  api: { environment: API }
  db: { file: ./db.txt }
  url: { content: 'postgres://shop:\${DB}@db' }
`,
  'app/base.yml': 'services: { base: { labels: { release: "${TAG}" } } }',
  'app/web.env': 'COLOUR=blue\n',
  'app/conf/page.html': 'Hello ${NOT_A_VARIABLE}',
  'app/db.txt': 'the-database-password\n',
  'db/db.yml': 'services: { db: { image: "db:1", env_file: db.env } }',
  'db/db.env': 'SIZE=small\n',
}

test("a template has the stack's files and lists its needs, but no value from the creator's machine", (t) => {
  const template = pack(t, SHOP, { DEBUG: 'from-the-shell' })
  t.deepEqual(template.files.map(({ name }) => name).toSorted(), [
    '../db/db.env',
    '../db/db.yml',
    'base.yml',
    'conf/page.html',
    'stack.yml',
    'web.env',
  ])
  t.deepEqual(template.fixed, [{ name: 'TAG', value: '7' }])
  t.deepEqual(
    template.variables.map(({ name, isRequired, fallback }) => [name, isRequired, fallback]),
    [
      ['COUNT', true, undefined],
      ['DEBUG', false, undefined],
      ['PORT', false, '80'],
      ['SITE', true, undefined],
    ],
  )
  t.deepEqual(template.secrets, [
    { name: 'shop_api', file: undefined, variables: ['API'] },
    { name: 'shop_db', file: 'db.txt', variables: [] },
    { name: 'shop_url', file: undefined, variables: ['DB'] },
  ])
  const text = JSON.stringify(template) + template.files.map(({ data }) => atob(data)).join('')
  t.notRegex(text, /laptop|from-the-shell|the-database-password|skein-template-/)
})

test('a site fills in the template, but cannot change a fixed variable', (t) => {
  const directory = directoryWith(t, { 'db.txt': 'at-the-site' })
  const variables = { SITE: 'north', COUNT: '2', TAG: '8', API: 'a', DB: 'b', PROT: '81' }
  const site = atSite(pack(t, SHOP), { variables, directory })
  t.deepEqual(site.problems, [])
  t.like(site.loaded.stack.services, {
    web: {
      image: 'web:7',
      labels: { release: '7' },
      deploy: { replicas: 2 },
      environment: { SITE: 'north' },
    },
    db: { environment: { SIZE: 'small' } },
  })
  t.deepEqual(
    ['api', 'db', 'url'].map((key) => secretText(site, key)),
    ['a', 'at-the-site', 'postgres://shop:b@db'],
  )
  t.deepEqual(site.notices, [
    'The variable TAG is ignored, because the bundle has fixed it.',
    'The stack does not use these variables: PROT.',
    `Secret shop_db is read from ${directory}/db.txt.`,
  ])
})

test('everything that a site lacks is reported together, except for the secrets that it has', (t) => {
  const template = pack(t, SHOP)
  t.deepEqual(atSite(template).problems, [
    'variable SITE is not set (stack.yml:8)',
    'variable COUNT is not set (stack.yml:10): how many',
    'secret shop_api is missing; set API, or add: --secret api=FILE',
    'secret shop_db is missing; create /nonexistent/db.txt, or add: --secret db=FILE',
    'secret shop_url is missing; set DB, or add: --secret url=FILE',
  ])
  const secrets = new Set(['shop_api', 'shop_db', 'shop_url'])
  const update = atSite(template, { variables: { SITE: '', COUNT: '1' }, secrets })
  t.deepEqual(update.problems, [])
  t.deepEqual(update.loaded.stack.secrets['url'], { name: 'shop_url', external: true })
})

test("a bundle reads no file of the site's except its secrets, and none outside its directory", (t) => {
  const outside = directoryWith(t, { private: 'not for the bundle', 'site/.ssh/id': 'key' })
  const [directory, path] = [join(outside, 'site'), join(outside, 'private')]
  const stack = (rest: string): string =>
    `services: { web: { image: "web:1", secrets: [s] } }\n${rest}`
  const template = pack(t, { 'app/stack.yml': stack('secrets: { s: { file: "${FILE}" } }') })
  symlinkSync(outside, join(directory, 'link'))
  for (const FILE of [path, '../private', '.ssh/id', 'link/private']) {
    t.deepEqual(atSite(template, { directory, variables: { FILE } }).problems, [
      'secret shop_s is missing; add: --secret s=FILE',
    ])
  }
  t.is(
    secretText(atSite(template, { secretFiles: new Map([['s', path]]) }), 's'),
    'not for the bundle',
  )

  const files = [{ name: 'stack.yml', data: btoa(`include: [${path}]`) }]
  t.throws(() => atSite({ ...template, files }), {
    message: /private: this file is not in the bundle/,
  })
})

test("a service that reads .env gets the site's variables instead of the creator's", (t) => {
  const stack = 'services: { web: { image: "web:1", env_file: .env } }'
  const template = pack(t, { 'app/stack.yml': stack, 'app/.env': 'A=laptop' })
  t.is(template.files.length, 1)
  const { loaded } = atSite(template, { variables: { A: 'two\nlines' } })
  t.deepEqual(loaded.stack.services['web']?.environment, { A: 'two\nlines' })
  t.regex(atSite(template, { hasEnvFile: false }).problems.join(), /reads \.env/)
})

test('a stack that cannot work at a site, or that would leak a secret, is refused', (t) => {
  const web = (rest: string): string => `services: { web: { image: "web:1", ${rest} } }\n`
  const secret = 'secrets: { s: { file: s.txt } }\n'
  const cases: readonly (readonly [string, RegExp])[] = [
    [
      'services: { web: { image: "web:${TAG}" } }',
      /^stack.yml:1: the variable TAG names an image or a file/,
    ],
    [web('env_file: "${KIND}.env"'), /the variable KIND names an image or a file/],
    [web('volumes: ["../data:/data"]'), /the bind mount \.\.\/data is relative/],
    [web('extends: { file: base.yml, service: base }'), /^base.yml:2: secret s: a bundle cannot/],
    [web('secrets: [typo]'), /the secret "typo" is not defined/],
    [
      web('env_file: passwords.env'),
      /^passwords.env:1: DB_PASSWORD has a value.*--not-secret DB_PASSWORD\n/,
    ],
    [`${web('')}secrets: { s: { content: literal } }`, /a bundle cannot contain a secret/],
    [`${web('')}secrets: { s: { content: "\${S:-literal}" } }`, /a bundle cannot contain a secret/],
    [`${web('')}configs: { c: { file: .env } }`, /a \.env file is never packed/],
    [
      `${web('')}${secret}configs: { c: { file: s.txt } }`,
      /s.txt is also the file of the secret s/,
    ],
    [`${web('command: run correct-horse')}${secret}`, /stack.yml: contains the secret s/],
  ]
  const others = {
    'app/passwords.env': 'DB_PASSWORD=hunter2',
    'app/s.txt': 'correct-horse\n',
    'app/.env': '',
    'app/base.yml': 'services: { base: {} }\nsecrets: { s: { content: hunter2 } }',
  }
  for (const [stack, message] of cases) {
    const error = t.throws(() => pack(t, { ...others, 'app/stack.yml': stack }), { message }, stack)
    t.notRegex(error.message, /hunter2|correct-horse|<bundle>/)
  }
  t.notThrows(() =>
    pack(t, { ...others, 'app/stack.yml': web('env_file: passwords.env') }, {}, ['DB_PASSWORD']),
  )
})

test('literal secrets are distinguished from references to them', (t) => {
  const isFlagged = (text: string): boolean =>
    findClearText('file', { text, bytes: Buffer.from(text) }, new Map()).length > 0
  const secrets = [
    '  POSTGRES_PASSWORD: example',
    '  - DB_PASS=x1',
    '{"user":"ann","apiKey":"abc"}',
    'command: serve --token=abc',
    '# SECRET_KEY = "old"',
    'X: ${DB_PASSWORD:-hunter2}',
    'password: ${X:-hunter2}',
    'url: redis://:hunter2@cache',
    'requirepass hunter2',
    'command: redis-server --requirepass hunter2 --save 60',
    'command: [serve, "--api-token", "abc"]',
    'APP_KEY=0123456789abcdefghijklmn',
    '-----BEGIN OPENSSH PRIVATE KEY-----',
  ]
  const references = [
    'POSTGRES_PASSWORD: ${DB_PASSWORD:?required}',
    'POSTGRES_PASSWORD: "${DB_PASSWORD:-}"',
    'POSTGRES_PASSWORD_FILE: /run/secrets/db',
    '  db_password:\r',
    '  db_password: { external: true }',
    'secrets: [db_password]',
    'MYSQL_ALLOW_EMPTY_PASSWORD: "yes"',
    'password = {{ secret "db" }}',
    'url: postgres://shop:${DB}@db:5432/shop',
    'proxy_pass http://web:80;',
    'bypass=cache',
    'command: redis-server --requirepass ${PASSWORD}',
    'command: [psql, --no-password, shop, --password, --list]',
    'SORT_KEY=name',
  ]
  t.deepEqual(
    secrets.filter((text) => !isFlagged(text)),
    [],
  )
  t.deepEqual(references.filter(isFlagged), [])
})

test('a Compose project keeps its dialect and its name at a site', (t) => {
  const text = 'services: {web: {image: web, mem_limit: 64m, hostname: "$COMPOSE_PROJECT_NAME"}}'
  const path = join(directoryWith(t, { 'compose.yaml': text }), 'compose.yaml')
  const { template } = packTemplate([path], {
    environment: { COMPOSE_PROJECT_NAME: 'shop' },
    dialect: 'compose',
    notSecret: [],
    chooseName: () => 'shop',
  })
  t.deepEqual(template.variables, [])
  const { loaded, problems } = atSite(template)
  t.deepEqual(problems, [])
  t.like(loaded.stack, { dialect: 'compose', services: { web: { hostname: 'shop' } } })
})

function packMount(t: ExecutionContext, mount: string, files: Files = {}, includesVcs = false) {
  const stack = `services: { web: { image: "web:1", volumes: ["${mount}"] } }`
  const directory = directoryWith(t, { 'c.yml': stack, 'site/a/page': 'text', ...files })
  symlinkSync('a/page', join(directory, 'site/link'))
  // A Mac refuses names that are not UTF-8.
  if (process.platform === 'linux')
    writeFileSync(Buffer.from(join(directory, 'site/caf\xe9'), 'latin1'), 'text')
  const options = { environment: {}, notSecret: [], chooseName: () => 'shop', includesVcs }
  const packed = packTemplate([join(directory, 'c.yml')], { ...options, dialect: 'compose' })
  const template = templateSchema.parse(JSON.parse(JSON.stringify(packed.template)))
  return { directory, template, text: packed.notices.join('\n') }
}

test('version-control data is packed only on request', (t) => {
  const files = { 'site/a/.git/HEAD': 'main' }
  const { template, text } = packMount(t, './site:/site:ro', files)
  t.notRegex(JSON.stringify(template), /\.git/)
  t.regex(text, /left out: site\/a\/\.git\. To pack it, add --include-vcs/)
  t.regex(JSON.stringify(packMount(t, './site:/site:ro', files, true).template), /\.git\/HEAD/)
  t.regex(JSON.stringify(packMount(t, './site/a/.git:/git:ro', files).template), /\.git\/HEAD/)
})

test('a site gets the same archive of a relative mount as skein deploy sends', async (t) => {
  const { directory, template } = packMount(t, '${PWD}/site/:/site:ro')
  const { loaded, problems } = atSite(template)
  t.deepEqual(problems, [])
  const path = loaded.stack.services['web']?.volumes?.[0]?.source ?? ''
  const folder = { isFile: false, skipped: [] }
  t.deepEqual(
    await packParts({ ...folder, access: loaded.access, path }),
    await packParts({ ...folder, access: localFiles, path: join(directory, 'site') }),
  )
})

test('a relative mount cannot bring private files into a bundle', (t) => {
  const key = { 'site/key': '-----BEGIN PRIVATE KEY-----\nabc\n' }
  t.throws(() => packMount(t, './site:/site', key), { message: /anyone who finds the bundle/ })
  t.throws(() => packMount(t, '.:/app', { '.env': 'A=b' }), { message: /includes \.env/ })
  t.throws(() => packMount(t, '~/x:/x'), { message: /is in a home directory/ })
})

test("a site supplies the variables in a Compose project's env_file", (t) => {
  const directory = directoryWith(t, {
    'c.yml': 'services: {web: {image: web, env_file: web.env, network_mode: host}}',
    'web.env': 'export PLACE="at ${SITE:?}"\nDEBUG',
  })
  const options = { environment: {}, notSecret: [], chooseName: () => 'shop' }
  const { template } = packTemplate([join(directory, 'c.yml')], { ...options, dialect: 'compose' })
  t.deepEqual(
    template.variables.map(({ name }) => name),
    ['DEBUG', 'SITE'],
  )
  t.deepEqual(template.externals, [])
  t.regex(atSite(template).problems.join(), /SITE is not set/)
  const { stack } = atSite(template, { variables: { SITE: 'sea' } }).loaded
  t.deepEqual(stack.services['web']?.environment, { PLACE: 'at sea' })
})

test('a bundle warns that it does not build its images', (t) => {
  const path = join(directoryWith(t, { 'c.yml': 'services: {web: {build: .}}' }), 'c.yml')
  const { notices } = packTemplate([path], {
    environment: {},
    notSecret: [],
    chooseName: () => 's',
  })
  t.regex(notices.join(), /web is not built, so the bundle gets the existing image s-web/)
})

test('a stack that takes too long to load is refused', (t) => {
  const template = pack(t, { 'app/stack.yml': 'services: {web: {image: web}}' })
  // Each file includes the next one ten times, so the last is read a billion times.
  const files = Array.from({ length: 10 }, (_, level) => {
    const include = Array.from({ length: level < 9 ? 10 : 0 }, () => `${level + 1}.yml`)
    const text = JSON.stringify({ include, services: {} })
    return { name: `${level}.yml`, data: Buffer.from(text).toString('base64') }
  })
  t.throws(() => atSite({ ...template, files, stackFiles: ['0.yml'] }), {
    code: 'INVALID_ARGUMENT',
    message: /^stack shop: too complex/,
  })
})
