/** Tests `skein deploy` against a real API server and store. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { send } from '../api/testing/client.ts'
import { at } from '../base/assert.ts'
import { contentOf } from '../control/commands/secret-commands.ts'
import { imageNotFound } from '../formats/missing-image.ts'
import { fileReferences } from '../store/specs/file-references.ts'
import { manager, runInProcess } from './testing/skein.ts'
import { LazyStacks } from '../stack/lazy-stacks.ts'
import { systemClock } from '../base/clock.ts'
import { silentLogger } from '../base/log.ts'
import { DEPLOYMENT_TABLES } from '../store/tables/deployments.ts'
import { TABLES, tableNames } from '../store/tables.ts'

async function setUp(t: ExecutionContext, project: object, format?: number) {
  const stacks = new LazyStacks({ clock: systemClock, log: silentLogger })
  const fixture = await manager({ stacks }, format)
  t.teardown(() => fixture.close())
  const { dataDirectory: directory } = fixture.components
  const { store } = fixture.swarm
  const write = (name: string, text: string): string => {
    writeFileSync(join(directory, name), text)
    return join(directory, name)
  }
  const file = write('compose.yaml', JSON.stringify({ name: 's', ...project }))
  const environment = {
    HOME: directory,
    SKEIN_TRUST_DIR: join(directory, 'keys'),
    SKEIN_HOST: `unix://${fixture.socketPath}`,
    COMPOSE_FILE: file,
  }
  const run = async (line: string, expected = 0): Promise<string> => {
    const { exitCode, out, err } = await runInProcess(line.split(' '), environment)
    t.is(exitCode, expected, `${line}: ${out}${err}`)
    return out + err
  }
  const versions = () =>
    tableNames(TABLES)
      .filter((table) => !DEPLOYMENT_TABLES.has(table))
      .flatMap((table) => store.list(table).map(({ meta }) => meta.version))
  return { fixture, store, file, write, run, versions }
}

const WEB = { image: 'web:1' }

test('it shows what changes, and a second run writes only its record', async (t) => {
  const nightly = { mode: 'replicated-job', labels: { 'skein.schedule': '0 3 * * *' } }
  const { write, run, versions } = await setUp(t, {
    services: {
      web: { ...WEB, environment: { KEY: '${KEY:-a}' }, secrets: ['f'], ports: ['80', '81:81'] },
      job: { ...WEB, deploy: nightly },
    },
    secrets: { f: { content: 'one' } },
  })
  t.regex(await run('deploy -d'), /Changes:[^]*Create service s_web/)
  const before = versions()
  t.regex(await run('deploy -d'), /No changes\./)
  await run('deploy --dry-run')
  t.deepEqual(versions(), before)
  write('.env', 'KEY=hunter2')
  const output = await run('deploy -d')
  t.regex(output, /~ Env\.KEY: \(hidden\)/)
  t.notRegex(output, /hunter2|Updating service s_job/)
})

for (const kind of ['secret', 'config'] as const) {
  test(`an edited ${kind} is rotated, and an unchanged one never undoes a rotation`, async (t) => {
    const table = `${kind}s` as const
    const { store, write, run } = await setUp(t, {
      services: { web: { ...WEB, [table]: ['f'] } },
      [table]: { f: { file: 'f' } },
    })
    const deploy = async (text: string): Promise<string> => {
      write('f', text)
      await run('deploy -d')
      const { ContainerSpec } = at(store.list('services'), 0).spec.TaskTemplate
      const used = store.get(table, at(fileReferences(ContainerSpec), 0).id)
      return Buffer.from((used && contentOf(used)) ?? []).toString()
    }
    const rotate = (text: string) => run(`${kind} rotate -d s_f ${write('next', text)}`)
    for (const text of ['one', 'two', 'one', 'two']) t.is(await deploy(text), text)

    for (const text of ['a', 'b', 'c', 'd']) await rotate(text)
    t.is(await deploy('two'), 'd')
    t.regex(await run('deploy -d'), /has been rotated/)
    await run(`${kind} rm s_f.v2`)
    await rotate('e')
    t.is(await deploy('two'), 'e', 'a version that was deleted after a leak stays away')

    t.is(await deploy('e'), 'e')
    for (const text of ['f', 'g', 'h', 'i']) await rotate(text)
    t.is(await deploy('e'), 'i')
    t.is(await deploy('three'), 'three')
    await run(`${kind} rotate -d --to-version 1 s_f`)
    t.is(await deploy('three'), 'one')
  })
}

test('--sign signs what is new, and needs a repository before it changes anything', async (t) => {
  const { fixture, store, write, run, versions } = await setUp(t, { services: { web: WEB } })
  t.regex(await run('deploy -d --sign', 1), /skein trust init/)
  t.deepEqual(store.list('services'), [])
  await run('trust init')
  await run(`policy apply ${write('policy.yml', 'admission: {signatures: enforce}')}`)
  await run('deploy --dry-run', 1)
  const body = { Name: 'x', TaskTemplate: { ContainerSpec: { Image: 'web:1' } } }
  const path = '/services/create?assumeSigned=1'
  t.is((await send(fixture.socketPath, { method: 'POST', path, body })).status, 403)
  t.notRegex(await run('deploy --dry-run --sign', 10), /signed/i)
  t.regex(await run('deploy -d --sign'), /Signed web:1@sha256/)
  await run('trust verify web:1')
  const before = versions()
  await run('deploy -d --sign')
  await run('deploy --dry-run --sign')
  t.deepEqual(versions(), before)
})

test("a project is not silently redeployed by Swarm's rules", async (t) => {
  const services = { web: { ...WEB, network_mode: 'none' } }
  const { fixture, file, run } = await setUp(t, { services })
  await run('deploy -d')
  t.regex(await run(`stack deploy -d -c ${file} s`, 1), /deployed with Compose rules/)
  const plan = (Compose: boolean) => {
    const body = { Content: JSON.stringify({ services }), Compose }
    return send(fixture.socketPath, { method: 'POST', path: '/skein/stacks/s/plan', body })
  }
  t.is((await plan(false)).status, 400)
  t.like((await plan(true)).json(), { Changed: false })
})

test('services that have left the file are named, and removed only with --prune', async (t) => {
  const { store, write, run } = await setUp(t, { services: { web: WEB, old: WEB } })
  await run('deploy -d')
  write('compose.yaml', JSON.stringify({ name: 's', services: { web: WEB } }))
  t.regex(await run('deploy -d'), /No longer in the stack: s_old\. Add --prune/)
  t.regex(await run('deploy -d --prune'), /Remove service s_old/)
  t.is(store.list('services').length, 1)
})

test('the first replica keeps its anonymous volume when the service is scaled', async (t) => {
  const web = { ...WEB, volumes: ['/data/'] }
  const { store, write, run } = await setUp(t, { services: { web } })
  const source = async () => {
    await run('deploy -d')
    const { Mounts = [] } = at(store.list('services'), 0).spec.TaskTemplate.ContainerSpec
    return at(Mounts, 0).Source ?? ''
  }
  const single = await source()
  write('compose.yaml', JSON.stringify({ name: 's', services: { web: { ...web, scale: 2 } } }))
  t.is(await source(), single.replace(/1$/, '{{.Task.Slot}}'))
})

test('it lists every image that the swarm cannot get, and changes nothing', async (t) => {
  const idle = { image: 'idle:1', deploy: { replicas: 0 } }
  const { fixture, store, file, run, versions } = await setUp(t, {
    services: { web: WEB, db: { image: 'db:1' }, cache: { image: 'cache:1' }, idle },
  })
  fixture.images.whyUnobtainable = (image) =>
    Promise.resolve(image === WEB.image ? undefined : imageNotFound(image).message)
  const before = versions()
  for (const line of ['deploy -d', 'deploy --dry-run']) {
    const output = await run(line, 1)
    t.deepEqual(output.match(/\w+(?=:1: not found)/g)?.toSorted(), ['cache', 'db'])
    t.is(output.match(/skein image load.*skein bundle apply/g)?.length, 1)
    t.regex(output, /Nothing was deployed\.\n$/)
  }
  t.deepEqual(versions(), before)

  t.regex(await run(`stack deploy -d -c ${file} other`), /skein image load.*skein bundle apply/)
  await run('deploy -d --resolve-image never')
  t.is(store.list('services').length, 8)
})

/** Returns a project whose database has the given mounts. */
function database(...volumes: readonly string[]): object {
  return { name: 's', services: { db: { ...WEB, volumes } }, volumes: { data: {}, other: {} } }
}

test('a changed mount is reported, unless the service still sees the same files', async (t) => {
  const { write, run } = await setUp(t, database('data:/db'))
  await run('volume create s_data')
  t.notRegex(await run('deploy -d'), /WARNING/)
  const preview = (...volumes: readonly string[]): Promise<string> => {
    write('compose.yaml', JSON.stringify(database(...volumes)))
    return run('deploy --dry-run', 10)
  }
  t.regex(await preview(), /no longer see the data at \/db, .* s_data\. .* restore the mount/)
  t.regex(await preview('data:/moved'), /s_data, because that is now mounted differently/)
  t.notRegex(await preview('data:/db:ro', 'other:/cache'), /WARNING/)
  const output = await preview('other:/db')
  t.regex(output, /scale s_db=0\n {2}skein volume backup .*s_data \| .* restore .*s_other &&\n/)
  t.regex(output, /--mount-add type=volume,src=s_other,dst=\/db --replicas 1 s_db\n/)
  await run('volume create s_other')
  t.notRegex(await preview('other:/db'), /WARNING/)
})

test('a new volume is compared with those of renamed and removed stacks', async (t) => {
  const { file, write, run } = await setUp(t, database('data:/db'))
  await run('volume create --label com.docker.stack.namespace=s s_data')
  await run('deploy -d')
  t.regex(await run('deploy --dry-run renamed', 10), /volume s_data on .*\n.*\n.*scale s_db=0\n/)
  write('compose.yaml', JSON.stringify(database('data:/unrelated')))
  t.notRegex(await run('deploy --dry-run blog', 10), /WARNING/)
  await run('stack rm s')
  const output = await run(`stack deploy -d -c ${file} blog`)
  t.regex(output, /volume s_data on .*\n.*\n.*scale blog_db=0\n/)
  t.regex(output, /Creating service blog_db/)
})

test('a plan names local files, durations and sizes, but its JSON does not', async (t) => {
  const { write, run } = await setUp(t, {})
  const edit = (text: string, settings: object): void => {
    for (const name of ['schema.sql', 'a.conf', 'key']) write(name, text)
    const services = { db: { ...WEB, secrets: ['key'], ...settings } }
    write(
      'compose.yaml',
      JSON.stringify({ name: 's', services, secrets: { key: { file: 'key' } } }),
    )
  }
  const schema = './schema.sql:/init.sql'
  edit('one', { volumes: [schema], stop_grace_period: '5s', mem_limit: '64m' })
  t.regex(await run('deploy -d'), /^ {2}Create file \.\/schema\.sql$/m)
  edit('two', { volumes: ['./a.conf:/a', schema], stop_grace_period: '10s', mem_limit: '1g' })
  const lines = (await run('deploy --dry-run', 10)).split('\n')
  t.deepEqual(
    lines.filter((line) => /^(?:Create|Update| {2}[-+~])/.test(line)),
    [
      'Update secret s_key',
      '  ~ Data: (old content) -> (new content)',
      'Update file ./schema.sql',
      'Create file ./a.conf',
      'Update service s_db',
      '  ~ Secrets[key]: (old content) -> (new content)',
      '  ~ Files[./schema.sql]: (old content) -> (new content)',
      '  + Mounts[/a]: ./a.conf (read-only)',
      '  ~ StopGracePeriod: 5s -> 10s',
      '  ~ Resources.Limits.Memory: 64MiB -> 1GiB',
    ],
  )
  const json = await run('deploy --dry-run --format json', 10)
  t.regex(json, /"Name":"s_schema-sql-\w{8}\.0".*"Before":5000000000/)
  t.notRegex(json, /"Kind":"file"/)
})

test('a plan shows the part of a long value that changes', async (t) => {
  const project = (last: string) => ({
    services: { web: { ...WEB, command: ['x'.repeat(200), last] } },
  })
  const { write, run } = await setUp(t, project('old'))
  await run('deploy -d')
  write('compose.yaml', JSON.stringify({ name: 's', ...project('new') }))
  t.regex(await run('deploy --dry-run', 10), /~ Args: …x+","old"\] -> …x+","new"\]/)
})

test('logs are found by container name, which a job gets without running again', async (t) => {
  const job = { ...WEB, network_mode: 'host', deploy: { mode: 'replicated-job' } }
  const { store, write, run } = await setUp(t, { services: { job } })
  await run('deploy -d')
  const { jobStatus } = at(store.list('services'), 0)
  t.regex(await run('logs my.job', 1), /no such service, task or container/)
  const services = { job: { ...job, container_name: 'my.job' } }
  write('compose.yaml', JSON.stringify({ name: 's', services }))
  t.regex(await run('deploy -d'), /Job s_job is unchanged/)
  t.deepEqual(at(store.list('services'), 0).jobStatus, jobStatus)
  t.regex(await run('logs my.job', 1), /fixture has no logs\.read/, 'it reaches the log reader')
})

test('an existing job does not get a container name while a manager may have 0.4.0', async (t) => {
  const job = { ...WEB, network_mode: 'host', deploy: { mode: 'replicated-job' } }
  const { store, write, run } = await setUp(t, { services: { job } }, 4)
  await run('deploy -d')
  const before = store.list('services')
  const services = { job: { ...job, container_name: 'my.job' } }
  write('compose.yaml', JSON.stringify({ name: 's', services }))
  await run('deploy -d')
  t.deepEqual(store.list('services'), before)
})

test('services that share a notice or an error are named in one line', async (t) => {
  const project = (settings: object): object => {
    const names = ['a', 'eu.db', 'web', 'web-2']
    return { services: Object.fromEntries(names.map((name) => [name, { ...WEB, ...settings }])) }
  }
  const { run, write } = await setUp(t, project({ hostname: '{{.Node.ID}}', privileged: true }))
  const output = await run('deploy -d')
  for (const cause of [/is plain text.*/g, /will be privileged.*/g]) {
    t.is(output.match(cause)?.length, 1)
    t.regex(String(output.match(cause)), /\. The same applies to eu\.db, web and web-2\.$/)
  }
  write('compose.yaml', JSON.stringify(project({ entrypoint: '' })))
  t.regex(await run('deploy -d', 1), /nothing to run.* The same applies to .*web.*\.\n/)
})

test('a limit is reported at the key that exceeds it', async (t) => {
  const { run, write } = await setUp(t, {})
  write('big', `BIG=${'x'.repeat(5e6)}`)
  for (const [line, message] of [
    ['env_file: big', /:4: services\.a\.environment\.BIG: it has 5001 KB, .* 500 KB; put/],
    [
      'ports: [10000-20000:10000-20000]',
      /:4: services\.a\.ports: it has 10001 entries, .*; publish/,
    ],
    ['configs: [c]', /:5: configs\.c: it has 4883 KiB, but a config must be below 1000 KiB; mount/],
    ['healthcheck: {retries: 20000}', /:4: services\.a\.healthcheck: .*: retries cannot be more/],
  ] as const) {
    write(
      'compose.yaml',
      `services:\n  a:\n    image: web:1\n    ${line}\nconfigs: {c: {file: big}}`,
    )
    t.regex(await run('deploy -d', 1), message)
  }
})
