/** Tests joint rotations and the validation of templates, through the CLI and an API server. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { send } from '../api/testing/client.ts'
import { at } from '../base/assert.ts'
import { fileReferences } from '../store/specs/file-references.ts'
import { manager, runInProcess } from './testing/skein.ts'

/** The service `web` uses the secrets `cert` and `key` and the config `site`, all templates. */
async function setUp(t: ExecutionContext) {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const { store } = fixture.swarm
  const skein = (words: string, ...args: readonly string[]) =>
    runInProcess([...words.split(' '), ...args], { SKEIN_HOST: `unix://${fixture.socketPath}` })
  let count = 0
  const file = (text: string): string => {
    const path = join(fixture.components.dataDirectory, `file${(count += 1)}`)
    writeFileSync(path, text)
    return path
  }
  for (const [kind, name] of [
    ['secret', 'cert'],
    ['secret', 'key'],
    ['config', 'site'],
  ])
    await skein(`${kind} create --template-driver golang ${name}`, file('old'))
  await skein('service create -d --name web --secret cert --secret key --config site app:1')
  const web = () => at(store.find('services', 'name', 'web'), 0)
  const versions = (spec = web().spec) =>
    fileReferences(spec.TaskTemplate.ContainerSpec).map(
      ({ kind, id }) => store.get(`${kind}s`, id)?.rotation?.version ?? 1,
    )
  return { fixture, store, skein, file, web, versions }
}

test('secrets and configs are rotated in one update, and returned in one', async (t) => {
  const { skein, file, web, versions } = await setUp(t)
  const path = file('new')
  const { out } = await skein('secret rotate -d cert', path, 'key', path, `--config=site=${path}`)
  t.regex(out, /secret cert .*\n.*secret key .*\n.*config site .*site\.v1\nUpdating service web\n$/)
  t.deepEqual(
    [versions(), versions(web().previousSpec)],
    [
      [2, 2, 2],
      [1, 1, 1],
    ],
  )
  await skein('config rotate -d --to-version 1 site --to-version 1 --secret key')
  t.deepEqual(versions(), [2, 1, 1])
})

test('the rotation of a key brings along the certificate that was rolled back', async (t) => {
  const { skein, file, versions } = await setUp(t)
  await skein('secret rotate -d cert', file('new'))
  await skein('service rollback -d web')
  await skein('secret rotate -d key', file('old'))
  t.deepEqual(versions(), [1, 1, 1])
  const { err } = await skein('secret rotate -d key', file('new'))
  t.regex(err, /web also gets the current version of secret cert/)
  t.deepEqual(versions(), [2, 2, 1])
})

test('one mistake refuses the whole rotation', async (t) => {
  const { store, skein, file, versions } = await setUp(t)
  for (const [expected, ...args] of [
    [/once for each name/, 'key'],
    [/once for each name/, '--to-version=1'],
    [/NAME=FILE/, '--config=site'],
    [/only one file/, 'key', '-', '--config=site=-'],
    [/cert is given more than once/, 'cert', file('other')],
    [/larger than 0/, 'key', file('')],
    [/"web": secret key: expanding template, line 2: unknown function/, 'key', file('\n{{horse}}')],
    [/config site: .*no secret with this target/, `--config=site=${file('{{secret "a"}}')}`],
  ] as const) {
    const { exitCode, err } = await skein('secret rotate -d cert', file('new'), ...args)
    t.is(exitCode, 1)
    t.regex(err, expected)
  }
  t.is(store.list('secrets').length, 2)
  t.deepEqual(versions(), [1, 1, 1])
})

test('a service is refused if its nodes could not expand a template', async (t) => {
  const { skein, file } = await setUp(t)
  await skein('config rotate -d site', file('{{secret "key"}}'))
  const valid = '--env-add=A={{.Service.Labels.a}} {{"{{"}} .B }} {{slice .Task.ID 0 12}}'
  t.is((await skein('service update -d web --label-add a=1', valid)).exitCode, 0)
  for (const [expected, ...args] of [
    [/variable B: expanding template, line 1: .* write \{\{"\{\{"\}\}/, '--env-add=B={{.Horse}}'],
    [/hostname: /, '--hostname={{.Name}}'],
    [/mount \/data: /, '--mount-add=source={{.Slot}},target=/data'],
    [/variable A: /, '--label-rm=a'],
    [/config site: /, '--secret-rm=key'],
    [/variable B: /, '--replicas=2', '--env-add=B={{if eq .Task.Slot "2"}}{{.C}}{{end}}'],
  ] as const)
    t.regex((await skein('service update -d web', ...args)).err, expected)
  t.regex((await skein('service create -d --config site app:1')).err, /config site: /)
})

test('a stack with an invalid template is refused with its line, before any change', async (t) => {
  const { store, skein, file } = await setUp(t)
  const start =
    'configs: {c: {content: "{{.A}}", template_driver: golang}}\nservices:\n  a:\n    image: app:1\n    '
  for (const [expected, text] of [
    [/:7: services.a.environment.B: /, 'environment:\n      A: a\n      B: "{{ .B }}"'],
    [/:7: services.a.environment.B: /, 'environment:\n      - A=a\n      - B={{ .B }}'],
    [/:5: services.a.hostname: /, 'hostname: "{{.B}}"'],
    [/:7: services.a.volumes/, 'volumes:\n      - /a:/a\n      - /{{.B}}:/b'],
    [/services.a: .*config s_c: expanding template \{\{\.A\}\}/, 'configs: [c]'],
  ] as const) {
    const { err } = await skein('stack deploy -d s -c', file(start + text))
    t.regex(err, expected)
    t.regex(err, /write \{\{"\{\{"\}\}\s+Nothing was deployed/)
  }
  t.deepEqual([store.list('services').length, store.list('configs').length], [1, 1])
})

test("validation checks a service against the content that a bundle's step rotates", async (t) => {
  const { fixture, store, web } = await setUp(t)
  const Path = `/configs/${at(store.list('configs'), 0).id}/update`
  const Steps = [
    { Method: 'POST', Path, Query: { rotate: '1' }, Body: { Name: 'site', Data: btoa('{{.A}}') } },
    { Method: 'POST', Path: `/services/${web().id}/update`, Body: web().spec },
  ]
  const request = { method: 'POST', path: '/skein/validate', body: { Steps } }
  t.regex((await send(fixture.socketPath, request)).text, /config site: expanding template/)
})

test('a rollback names one command that undoes the whole rotation', async (t) => {
  const { skein, file, versions } = await setUp(t)
  const path = file('new')
  await skein('secret rotate -d cert', path, 'key', path, `--config=site=${path}`)
  const { err } = await skein('service rollback -d web')
  await skein(`${at(err.trim().split('To undo it: skein '), 1)} -d`)
  await skein('secret rotate -d key', file('newer'))
  t.deepEqual(versions(), [1, 3, 1])
})
