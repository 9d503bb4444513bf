import test from 'ava'
import type { ContainerSpec, SecretSpec } from '../store/specs/spec.ts'
import { Store } from '../store/store.ts'
import { FIXTURE_TIME, taskDraft, transactionOf } from '../store/testing/fixtures.ts'
import type { Action } from '../store/transactions/transaction.ts'
import { buildInjectedFiles } from './secret-files.ts'
import type { InjectedFile } from '../runtime/executor.ts'

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text)

const store = new Store()
const golang = { Name: 'golang' }

function buildCreateAction(table: 'secrets' | 'configs', spec: SecretSpec, data: string): Action {
  const content = table === 'secrets' ? { keyId: 'key', box: bytes(data) } : { data: bytes(data) }
  return { type: 'create', table, object: { id: spec.Name, spec, ...content } } as Action
}

const created = store.applyTransaction(
  transactionOf('content', [
    buildCreateAction('secrets', { Name: 'db' }, 'hunter2'),
    buildCreateAction(
      'secrets',
      { Name: 'url', Templating: golang },
      'db://{{secret "db"}}@{{env "HOST"}}',
    ),
    buildCreateAction('secrets', { Name: 'bad', Templating: golang }, 'a\n{{"hunter2" | none}}'),
    buildCreateAction('configs', { Name: 'plain' }, '{{.Nothing}}'),
    buildCreateAction(
      'configs',
      { Name: 'app', Templating: golang },
      '{{.Task.Slot}} {{config "/etc/plain"}}',
    ),
    buildCreateAction(
      'configs',
      { Name: 'open', Templating: golang },
      '{{if env "HOST"}}{{secret "db"}}{{end}}',
    ),
    buildCreateAction('configs', { Name: 'lost', Templating: golang }, '{{secret "plain"}}'),
    buildCreateAction('configs', { Name: 'odd', Templating: { Name: 'jinja' } }, ''),
  ]),
  1,
  2,
)

function buildFiles(container: Partial<ContainerSpec>): readonly InjectedFile[] {
  const meta = { version: 1, createdVersion: 1, createdAt: FIXTURE_TIME, updatedAt: FIXTURE_TIME }
  const spec = { ContainerSpec: { Image: 'web:1', ...container } }
  const values = {
    service: { id: 's', name: 'web', labels: {} },
    node: { id: 'n', hostname: 'host', os: 'linux', architecture: 'x86_64' },
    task: { id: 't', name: 'web.2.t', slot: '2' },
  }
  return buildInjectedFiles(
    { ...taskDraft('task', { spec }), meta },
    { store, decryptTaskSecret: (_, secret) => secret.box },
    { values, environment: ['HOST=a=b'] },
  )
}

const secret = (name: string, File = { Name: name }) => {
  return { SecretID: name, SecretName: name, File }
}
const config = (name: string, File = { Name: name }) => {
  return { ConfigID: name, ConfigName: name, File }
}

test('relative targets are under /run/secrets for secrets and under / for configs', (t) => {
  t.true(created.ok)
  const summaries = (container: Partial<ContainerSpec>): readonly string[] => {
    return buildFiles(container).map(({ path, uid, gid, mode }) => `${path} ${uid} ${gid} ${mode}`)
  }
  const owned = { Name: '/etc/./db', UID: '5', GID: '6', Mode: 0o1_000_600 }
  t.deepEqual(
    summaries({ Secrets: [secret('db'), secret('db', owned)], Configs: [config('plain')] }),
    ['/run/secrets/db 0 0 292', '/etc/db 5 6 384', '/plain 0 0 292'],
  )
  t.deepEqual(summaries({ Secrets: [{ SecretID: 'db', SecretName: 'db' }] }), [
    '/run/secrets/db 0 0 292',
  ])
  for (const File of [{ Name: '' }, { Name: '/' }, { Name: 'a/' }, { Name: 'a', UID: 'web' }]) {
    const message = /^secret "db": (target|owner) /
    t.throws(() => buildFiles({ Secrets: [secret('db', File)] }), { message })
  }
})

test('templates can use the task, its environment and files; secrets stay marked secret', (t) => {
  const Secrets = [secret('db'), secret('url')]
  const Configs = [config('plain', { Name: '/etc/plain' }), config('app'), config('open')]
  t.deepEqual(
    buildFiles({ Secrets, Configs }).map((file) => [
      Buffer.from(file.content).toString(),
      file.isSecret,
    ]),
    [
      ['hunter2', true],
      ['db://hunter2@a=b', true],
      ['{{.Nothing}}', false],
      ['2 {{.Nothing}}', false],
      ['hunter2', true],
    ],
  )
})

test('template errors do not reveal secret contents', (t) => {
  const cases: readonly (readonly [Partial<ContainerSpec>, string])[] = [
    [{ Secrets: [secret('bad')] }, 'secret "bad": expanding template, line 2: unknown function'],
    [
      { Configs: [config('lost')] },
      'config "lost": expanding template {{secret "plain"}}: the task has no secret with this target',
    ],
    [
      { Configs: [config('odd')] },
      'config "odd": "jinja" is not a template language; use "golang"',
    ],
    [{ Configs: [config('gone')] }, 'config "gone" no longer exists'],
  ]
  for (const [container, message] of cases) t.throws(() => buildFiles(container), { message })
})
