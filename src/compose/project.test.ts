import { resolve } from 'node:path'
import test from 'ava'
import { fileError } from './errors.ts'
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
