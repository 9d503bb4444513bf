/** Tests `skein secret`, `skein config` and the service flags that refer to secrets and configs. */
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { ApiFixture } from '../api/testing/fixture.ts'
import type { Command } from './parser/command.ts'
import { config, secret } from './commands/secret.ts'
import { reach, revoke } from './commands/node/node-change.ts'
import { create } from './commands/service/service-create.ts'
import { update } from './commands/service/service-update.ts'
import { ApiClient } from '../client/connection.ts'
import { parseSecretOrConfigFlag } from './flags/secret-flags.ts'
import { parseArguments } from './parser/parse-arguments.ts'
import { manager } from './testing/skein.ts'

type Run = (command: Command, ...args: readonly string[]) => Promise<string>

/** Starts a manager. `run` executes a command in this process and returns its output. */
async function setUp(
  t: ExecutionContext,
): Promise<{ readonly run: Run; readonly fixture: ApiFixture }> {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const run: Run = async (command, ...args) => {
    const printed: string[] = []
    const write = (text: string): void => void printed.push(text)
    const context = {
      client: new ApiClient(`unix://${fixture.socketPath}`, 'test'),
      console: { isTerminal: false, columns: 80, write, writeError: write },
      environment: {},
      now: () => Date.now(),
      interruption: () => new AbortController().signal,
    }
    await command.run(context, parseArguments(command, args))
    return printed.join('')
  }
  return { run, fixture }
}

test('secrets and configs can be created from binary files, listed, inspected and removed', async (t) => {
  const { run, fixture } = await setUp(t)
  const directory = await mkdtemp(join(tmpdir(), 'skein-files-'))
  t.teardown(() => rm(directory, { recursive: true }))
  const path = join(directory, 'content')
  const content = Buffer.from([0, 255, 13, 10, 128])
  await writeFile(path, content)
  const id = await run(config.create, '-l', 'a=b', '--template-driver', 'golang', 'site', path)
  t.regex(id, /^[a-z0-9]{25}\n$/)
  t.deepEqual(Buffer.from(fixture.swarm.store.list('configs')[0]?.data ?? []), content)
  await run(secret.create, 'db', path)
  t.regex(await run(secret.list), /^ID +NAME +CREATED +UPDATED\n\w{25} +db +\S/)
  t.is(await run(config.list, '-q', '-f', 'label=a=b'), id)
  t.regex(await run(secret.inspect, 'db'), /"Spec": \{\s+"Name": "db",\s+"Labels": \{\}\s+\}/)
  t.regex(
    await run(config.inspect, '--pretty', 'site'),
    /Name: +site\nLabels:\n - a=b\n[^]*Data:\n/,
  )
  t.is(
    await run(config.remove, 'site', 'x'),
    'site\nError response from daemon: config x not found\n',
  )
  await t.throwsAsync(run(secret.create, 'x', join(directory, 'none')), { message: /no such file/ })
  await t.throwsAsync(run(secret.create, 'x'), { message: /or - for STDIN/ })
  await writeFile(path, Buffer.alloc(5_000_000))
  await t.throwsAsync(run(secret.create, 'x', path), { message: /less than 512000 bytes/ })
  await fixture.swarm.addNode({ role: 'worker', host: '127.0.0.2', hostname: 'mast' })
  t.regex(await run(reach, 'mast', '127.0.0.2'), /^Node mast is reachable at 127\.0\.0\.2\. /)
  t.regex(await run(reach, 'mast', '192.0.2.9'), /^No response from 192\.0\.2\.9 yet\. /)
  t.regex(
    await run(revoke, 'mast'),
    /It had access to these secrets, which you should replace: db\n/,
  )
})

test('Docker’s flags add secrets and configs to a service, and an update rotates them', async (t) => {
  const { run, fixture } = await setUp(t)
  for (const name of ['db', 'db2']) await run(secret.create, name, import.meta.filename)
  await run(config.create, 'site', import.meta.filename)
  const container = () => {
    const [service] = fixture.swarm.store.find('services', 'name', 'web')
    const { Secrets, Configs } = service?.spec.TaskTemplate.ContainerSpec ?? {}
    return {
      secrets: Secrets?.map((reference) => [reference.SecretName, reference.File?.Name]),
      configs: Configs?.map((reference) => reference.File),
    }
  }
  const site = 'src=site,target=/etc/site,uid=1,gid=2,mode=0400'
  await run(create, '-d', '--name', 'web', '--secret', 'db', '--config', site, 'web:1')
  t.deepEqual(container(), {
    secrets: [['db', 'db']],
    configs: [{ Name: '/etc/site', UID: '1', GID: '2', Mode: 0o400 }],
  })
  await run(update, '-d', '--secret-add', 'source=db2,target=db', '--config-rm', 'site', 'web')
  t.deepEqual(container(), { secrets: [['db2', 'db']], configs: [] })
  await run(update, '-d', '--secret-rm', 'db2', '--secret-add', 'db', 'web')
  t.deepEqual(container().secrets, [['db', 'db']])
  const missing = run(update, '-d', '--config-add', 'none', 'web')
  await t.throwsAsync(missing, { message: 'config not found: none' })
})

test('--secret and --config reject the values that Docker rejects', (t) => {
  for (const [text, message] of [
    ['', /source is required/],
    ['target=a', /source is required/],
    ['a,b', /invalid field 'a' must be a key=value pair/],
    ['source=a,mod=1', /invalid field in secret request: mod/],
    ['source=a,mode=9x', /invalid mode/],
    ['source=a,mode=0888', /invalid mode/],
  ] as const) {
    t.throws(() => parseSecretOrConfigFlag(text, 'secret'), { message }, text)
  }
  t.is(parseSecretOrConfigFlag('source=a,mode=292', 'config').target.Mode, 0o444)
})
