/** Tests the loader of stack files that are posted to the daemon. */
import { readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import test from 'ava'
import { loadPosted } from './load-posted.ts'

function refusalOf(Content: string, Variables: Record<string, string> = {}): string {
  const report = loadPosted({ name: 'shop', Content, Variables })
  return report.type === 'refused' ? report.message : 'loaded'
}

const WEB = 'services:\n  web:\n    image: web:1\n'

test('every key that refers to a local file is refused with its line', (t) => {
  const message = refusalOf(
    `include: [other.yml]
${WEB}    build: .
    env_file: [{path: web.env, required: false}]
    label_file: labels
    extends: {file: stack.yml, service: base}
    volumes:
      - /srv:/absolute
      - ./site:/relative
      - {type: bind, source: "\${DIRECTORY}", target: /home}
secrets:
  key: {file: ./key}
configs:
  site: {file: ./site}
`,
    { DIRECTORY: '~/site', HOME: '/home/ann' },
  )
  t.deepEqual(
    message.split('\n').map((line) => line.replace(/: refers to a local file.*; .+/, '')),
    [
      'stack.yml:1: include',
      'stack.yml:5: services.web.build',
      'stack.yml:6: services.web.env_file',
      'stack.yml:7: services.web.label_file',
      'stack.yml:8: services.web.extends.file',
      'stack.yml:11: services.web.volumes[1]',
      'stack.yml:12: services.web.volumes[2]',
      'stack.yml:14: secrets.key.file',
      'stack.yml:16: configs.site.file',
    ],
  )
})

test('the loader imports no module that can read files', async (t) => {
  const files = new Set([join(import.meta.dirname, 'load-posted.ts')])
  const builtIn = new Set<string>()
  for (const file of files) {
    for (const [, name = ''] of (await readFile(file, 'utf8')).matchAll(
      /^import (?!type)[^']*'(.+)'/gm,
    )) {
      if (name.startsWith('.')) files.add(join(dirname(file), name))
      else if (name.startsWith('node:')) builtIn.add(name)
    }
  }
  t.true(files.size > 20)
  t.deepEqual(
    [...builtIn].filter((name) => /fs|child_process|module/.test(name)),
    [],
  )
})

test('variables come only from the request', (t) => {
  const report = loadPosted({
    name: 'shop',
    Content: `\uFEFF${WEB}    environment: [PATH, "COPY=$PATH"]\r\n`,
  })
  t.like(report, {
    stack: { services: { web: { environment: { PATH: null, COPY: '' } } } },
    notices: [
      'The variable PATH is not set. Defaulting to an empty string.',
      'Service web: no value for PATH. Set one in the file or the variables.',
    ],
  })
  t.is(
    refusalOf(`${WEB}secrets:\n  key: {environment: PATH}\n`),
    'stack.yml:5: secrets.key.environment: the variable PATH is not set',
  )
})

test('a file that expands to a large stack is refused', (t) => {
  const repeat = (count: number, line: (index: number) => string): string =>
    Array.from({ length: count }, (_, index) => `${line(index)}\n`).join('')
  const large = 'x'.repeat(100_000)
  const mounts = `${WEB}    volumes:\n${repeat(100, (n) => `      - data:/${n}`)}volumes:\n  data: {labels: {a: $V}}\n`
  const secrets = `${WEB}secrets:\n${repeat(100, (n) => `  s${n}: {environment: V}`)}`
  const inherited = `${WEB}    hostname: $V\n${repeat(100, (n) => `  s${n}: {extends: web}`)}`
  for (const text of [mounts, secrets, inherited])
    t.regex(refusalOf(text, { V: large }), /too large once/)
  t.regex(refusalOf(`${WEB}    ports: [1-2000]\n`), /at most 200 services and 1000 ports/)
  const aliases = `x-0: &a0 x\n${repeat(9, (n) => `x-${n + 1}: &a${n + 1} [${`*a${n},`.repeat(9)}]`)}`
  t.regex(refusalOf(aliases), /more than 200000 values/)
  t.regex(
    refusalOf(`x-a: ${'['.repeat(20_000)}${']'.repeat(20_000)}`),
    /^stack\.yml.*(nested too deeply|call stack)/,
  )
})
