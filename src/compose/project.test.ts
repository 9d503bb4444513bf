import { resolve } from 'node:path'
import test from 'ava'
import { fileError } from './errors.ts'
import type { LoadedStack } from './load.ts'
import { localFiles } from './local-files.ts'
import { findProject, loadProject, type ProjectOptions } from './project.ts'

const WEB = 'services: {web: {image: "web:${TAG:-1}"}}\n'

/** The files are relative to the working directory. Standard input can be read only once. */
function options(files: Record<string, string>, directory = '/home/My App.2'): ProjectOptions {
  const contents = new Map(
    Object.entries(files).map(([name, text]) => [resolve(directory, name), text]),
  )
  return {
    environment: {},
    access: {
      ...localFiles,
      workingDirectory: () => directory,
      kindOf: (path) => (contents.has(resolve(directory, path)) ? 'file' : undefined),
      readText(path) {
        const text = contents.get(resolve(directory, path))
        if (text === undefined) throw fileError(path, 'not found')
        if (path === '-') contents.clear()
        return text
      },
    },
  }
}

test('the file and its override are found, also from a subdirectory', (t) => {
  const files = { 'compose.yaml': WEB, 'docker-compose.yml': WEB, 'compose.override.yml': WEB }
  t.like(findProject(options(files)), {
    files: ['compose.yaml', 'compose.override.yml'],
    notices: ['Using compose.yaml, and ignoring docker-compose.yml.'],
  })
  t.deepEqual(findProject({ ...options(files), files: ['compose.yaml'] }).files, ['compose.yaml'])
  t.like(findProject(options({ '../docker-compose.yaml': WEB, '../.env': 'TAG=2' })), {
    name: 'home',
    files: ['../docker-compose.yaml'],
    variables: { TAG: '2' },
  })
  t.throws(() => findProject(options({})), { message: /no Compose file found.*--compose-file/ })
})

test('.env can choose the files', (t) => {
  const files = { '.env': 'COMPOSE_FILE=a.yml:b.yml', 'a.yml': WEB, 'b.yml': WEB }
  t.deepEqual(findProject(options(files)).files, ['a.yml', 'b.yml'])
})

test('the name comes from the argument, the variable, the file or the directory', (t) => {
  const named = { 'compose.yml': `name: shop-\${SITE:-a}\n${WEB}` }
  const withVariable = options({ ...named, '.env': 'COMPOSE_PROJECT_NAME=store' })
  t.is(findProject({ ...withVariable, name: 'Given' }).name, 'Given')
  t.is(findProject(withVariable).name, 'store')
  t.is(findProject(options(named)).variables['COMPOSE_PROJECT_NAME'], 'shop-a')
  t.is(findProject(options({ 'compose.yml': WEB })).name, 'myapp2')
  t.throws(() => findProject(options({ 'compose.yml': WEB }, '/дом')), { message: /set "name"/ })
})

test('named variable files replace .env, and the shell overrides them', (t) => {
  const files = { 'compose.yml': WEB, '.env': 'TAG=2', a: 'A=a\nB=a\nC=a', b: 'B=b' }
  const { loaded } = loadProject({
    ...options(files),
    envFiles: ['a', 'b'],
    environment: { C: 'c' },
  })
  t.like(loaded.variables, { A: 'a', B: 'b', C: 'c', TAG: undefined })
})

test('a project can come from standard input', (t) => {
  const { name, loaded } = loadProject({ ...options({ '-': `name: piped\n${WEB}` }), files: ['-'] })
  t.deepEqual([name, loaded.stack.services['web']?.image], ['piped', 'web:1'])
})

/** Loads a project whose service `web` has these lines, which start at line 4. */
function loadWeb(lines: string, others: Record<string, string> = {}): LoadedStack {
  const text = `services:\n  web:\n    image: web\n    ${lines}\n`
  return loadProject(options({ 'compose.yaml': text, ...others })).loaded
}

test('the forms that Compose accepts have the meaning that it gives them', (t) => {
  const files = {
    '.env': 'SET={"a":1}\nPLAIN=a\\$SET\t# b',
    'base.yaml': 'services: {base: {user: app}}',
    'compose.override.yaml': '# Nothing yet.',
    'a.env': 'A=$OWN\nSET=file',
    'b.env': 'B=$SET',
  }
  const cases = {
    'command: [\n    "a",\n"b"\n    ]': { command: ['a', 'b'] },
    'command: "a \'b\n    c\'\n    "# note': { command: ['a', 'b c'] },
    'command: a $$(b c) "d\\te" 2>&1': { command: ['a', '$(b c)', 'd\te'] },
    'user: ${SET:-{}}': { user: '{"a":1}' },
    'user: ${UNSET:-[{"a":1},{"b":2}]}': { user: '[{"a":1},{"b":2}]' },
    'user: $PLAIN': { user: 'a\\{"a":1}\t# b' },
    'user: a\n---\nservices: {web: {user: b}}': { user: 'b' },
    'extends: base\ninclude: [base.yaml]': { user: 'app' },
    'env_file: [a.env, b.env]\n    environment: [OWN=1]': { environment: { A: '1', B: '{"a":1}' } },
    'label_file: b.env': { labels: { B: '' } },
    'volumes: [/a:/x, /b:/x]': { volumes: [{ source: '/b' }] },
    'dns: $UNSET\n    extra_hosts: ["a=[::1]"]': { dns: [], extra_hosts: ['a:::1'] },
    'stop_grace_period: 1w.5d': { stop_grace_period: 180 * 3600e9 },
    'deploy: {restart_policy: {condition: unless-stopped}}': {
      deploy: { restart_policy: { condition: 'any' } },
    },
  }
  for (const [lines, expected] of Object.entries(cases)) {
    t.like(loadWeb(lines, files).stack.services['web'], expected, lines)
  }
  const unended = { 'compose.override.yaml': 'services:\n  web:\n    user: |\n      a' }
  t.is(loadWeb('', unended).stack.services['web']?.user, 'a')
  t.regex(loadWeb('command: a && b').notices.join(), /:4: .* ends before "&&"/)
})

test('an included file has its own variables, and a null command is inherited', (t) => {
  const files = {
    'a.env': 'A=a',
    'b.env': 'B=$A',
    'part.yaml': 'services: {list: {environment: [B]}, map: {environment: {B: }}}',
    'compose.override.yaml': 'services: {base: {command: }, web: {extends: base}}',
  }
  const lines = 'command: a\ninclude: [{path: part.yaml, env_file: [a.env, b.env]}]'
  t.like(loadWeb(lines, files).stack.services, {
    list: { environment: { B: 'a' } },
    map: { environment: { B: null } },
    web: { command: undefined },
  })
})

test('a form that Compose reads in a surprising way is refused with its line', (t) => {
  const reset = '\n---\nservices: {web: {environment: {A: !reset null}}}'
  const cases = {
    'environment: {A: 2024-01-31}': /:4: .*put it in quotes/,
    'deploy: !override {replicas: !reset 1}': /:4: .*ignores !reset inside !override/,
    'user: a\n  x-ray: {image: a}': /:5: .*marks an extension/,
    [`environment: [A=1]${reset}`]: /:\d: .*ignores !reset for an entry/,
    'user: "a\n    command: "b"': /:4: invalid YAML: missing closing "quote/,
  }
  for (const [lines, message] of Object.entries(cases)) t.throws(() => loadWeb(lines), { message })
  t.deepEqual(loadWeb(`environment: {A: 1}${reset}`).stack.services['web']?.environment, {})
  t.throws(() => loadProject(options({ 'compose.yaml': '# Nothing' })), { message: /is empty/ })
})

test('a null logging option and a reset of an inherited short form are read as in Compose', (t) => {
  const base = 'image: i, depends_on: [c], logging: {driver: local, options: {max-file: "3"}}'
  const load = (own: string): LoadedStack => {
    const text = `services: {c: {image: i}, a: {${base}}, b: {extends: a, ${own}}}`
    return loadProject(options({ 'compose.yaml': text })).loaded
  }
  const { logging } = load('logging: {options: {max-file: null}}').stack.services['b'] ?? {}
  t.deepEqual(logging?.options, { 'max-file': '3' })
  t.throws(() => load('depends_on: {c: !reset null}'), { message: /:1: .*Compose ignores !reset/ })
})
