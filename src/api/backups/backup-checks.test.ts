/** Tests the settings of scheduled backups through the CLI and a real store. */
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { manager, runInProcess } from '../../cli/testing/skein.ts'
import { send } from '../testing/client.ts'

const CREATE = 'service create -d --name db --mount src=db,dst=/data'
const LABELS = '-l skein.backup=@daily -l skein.backup.repository=repo'
const PASSWORD = 'a-password-of-some-length'

async function startSwarm(t: ExecutionContext) {
  const fixture = await manager()
  const directory = await mkdtemp(join(tmpdir(), 'skein-backups-'))
  t.teardown(() => fixture.close())
  t.teardown(() => rm(directory, { recursive: true }))
  const expect = async (line: string, succeeds: boolean): Promise<string> => {
    const environment = { SKEIN_HOST: `unix://${fixture.socketPath}`, HOME: directory }
    const { exitCode, out, err } = await runInProcess(line.split(' '), environment)
    t.is(exitCode === 0, succeeds, `${line}: ${out}${err}`)
    return `${out}${err}`
  }
  const file = async (name: string, text: string): Promise<string> => {
    await writeFile(join(directory, name), text)
    return join(directory, name)
  }
  const settings = await file('env', `RESTIC_REPOSITORY=/mnt/usb\nRESTIC_PASSWORD=${PASSWORD}`)
  await expect(`secret create repo ${settings}`, true)
  return {
    fixture,
    file,
    ok: (line: string) => expect(line, true),
    refused: async (line: string, reason: RegExp) => t.regex(await expect(line, false), reason),
  }
}

test("mistakes in a service's labels or secret are refused with their cause", async (t) => {
  const { ok, refused, file } = await startSwarm(t)
  const wrong = await file('wrong', 'RESTIC_REPOSITORY=/mnt/usb')
  await ok(`secret create wrong ${wrong}`)
  await refused(`${CREATE} -l skein.backup=@daily web:1`, /need label skein.backup.repository/)
  await refused(`${CREATE} ${LABELS}x web:1`, /secret repox not found/)
  await refused(`${CREATE} ${LABELS} -l skein.backup.keep=0 web:1`, /not a number of snapshots/)
  await refused(`service create -d ${LABELS} web:1`, /needs a volume to back up/)
  t.regex(await ok(`${CREATE} ${LABELS} --mount dst=/tmp web:1`), /\/tmp is not backed up/)
  const update = 'service update -d db --label-add skein.backup'
  await refused(`${update}.repository=wrong`, /secret wrong: RESTIC_PASSWORD is not set/)
  await refused(`${update}=often`, /not a cron expression/)
  await refused(`secret rotate repo ${wrong}`, /secret repo: RESTIC_PASSWORD is not set/)
  await refused('secret rm repo', /in use by the following service: db/)
  await ok('service update -d db --label-rm skein.backup --label-rm skein.backup.repository')
  await ok('secret rm repo')
})

test('a rotation counts backups as users, and keeps the versions that they name', async (t) => {
  const { ok, refused, file } = await startSwarm(t)
  const repository = (name: string): Promise<string> =>
    file(name, `RESTIC_REPOSITORY=/mnt/${name}\nRESTIC_PASSWORD=${PASSWORD}`)
  await ok(`secret rotate repo ${await file('unusable', 'text')}`)
  t.regex(await ok(`secret rotate repo ${await repository('third')}`), /No service uses it/)
  await ok(`secret create key ${await file('key', 'k'.repeat(32))}`)
  await ok('swarm update --backup-schedule @daily --backup-repository repo --backup-key key')
  await ok(`${CREATE} ${LABELS} web:1`)
  await refused('secret rotate --to-version 2 repo', /secret repo: /)
  t.regex(
    await ok(`secret rotate repo ${await repository('fourth')}`),
    /\nThe backups of service db use it from now on\nThe backups of the swarm's state use it/,
  )
  t.regex(await ok(`secret rotate key ${await file('key', 'n'.repeat(32))}`), /Keep the old backup/)
  await ok('service update -d db --label-add skein.backup.repository=repo.v3')
  t.notRegex(await ok(`secret rotate repo ${await repository('fifth')}`), /service db/)
  await ok('secret inspect repo.v3')
})

test('an ambiguous setting gets a warning wherever the secret is created or put to use', async (t) => {
  const { ok, file } = await startSwarm(t)
  const vague = await file('vague', 'RESTIC_REPOSITORY=/mnt/usb\nRESTIC_PASSWORD=$PASSWORD')
  await ok(`secret create key ${await file('key', 'k'.repeat(32))}`)
  t.notRegex(await ok(`${CREATE} ${LABELS} web:1`), /RESTIC_PASSWORD/)
  for (const line of [
    `secret create vague ${vague}`,
    'service update -d db --label-add skein.backup.repository=vague',
    'swarm update --backup-schedule @daily --backup-repository vague --backup-key key',
    `secret rotate --detach repo ${vague}`,
  ])
    t.regex(await ok(line), /secret \w+: RESTIC_PASSWORD on line 2 .* nothing is expanded/, line)
})

test("a stack's service can name the stack's secret, in the first deployment", async (t) => {
  const { ok, refused, file } = await startSwarm(t)
  const labels = { 'skein.backup': '0 3 * * *', 'skein.backup.repository': 'repo' }
  const db = { image: 'web:1', volumes: ['db:/data'], deploy: { labels } }
  const stack = { services: { db }, volumes: { db: {} }, secrets: { repo: { file: 'env' } } }
  await ok(`stack deploy --detach -c ${await file('stack.yml', JSON.stringify(stack))} shop`)
  await refused('secret rm shop_repo', /in use by the following service: shop_db/)
  await ok('secret rm repo')
  await ok('stack rm shop')
})

test('a Compose project sends the secret that only its backups use', async (t) => {
  const { ok, refused, file } = await startSwarm(t)
  const repositories = { nightly: { file: 'env' }, other: { file: 'env', name: 'offsite' } }
  const service = (name: string): object => ({
    image: 'web:1',
    volumes: [`${name}:/data`],
    deploy: { labels: { 'skein.backup': '@daily', 'skein.backup.repository': name } },
  })
  const project = {
    services: { db: service('nightly'), files: service('offsite') },
    volumes: { nightly: {}, offsite: {} },
    secrets: { ...repositories, unused: { file: 'missing' } },
  }
  await ok(`deploy --detach -c ${await file('compose.yaml', JSON.stringify(project))} shop`)
  await refused('secret rm shop_nightly', /in use by the following service: shop_db/)
  await refused('secret rm offsite', /in use by the following service: shop_files/)
})

test("a deployment checks a repository's new settings, as a rotation does", async (t) => {
  const { ok, refused, file } = await startSwarm(t)
  const labels = { 'skein.backup': '@daily', 'skein.backup.repository': 'repo' }
  const db = { image: 'web:1', volumes: ['db:/data'], deploy: { labels } }
  const project = { services: { db }, volumes: { db: {} }, secrets: { repo: { file: 'env' } } }
  const deploy = `deploy --detach -c ${await file('compose.yaml', JSON.stringify(project))} shop`
  await ok(deploy)
  await file('env', 'RESTIC_REPOSITORY=/mnt/usb')
  await refused(deploy, /secret shop_repo: RESTIC_PASSWORD is not set/)
  await refused('secret inspect shop_repo.v1', /shop_repo.v1/)
  await file('env', 'RESTIC_REPOSITORY=/mnt/usb\nRESTIC_PASSWORD=$PASSWORD')
  t.regex(await ok(deploy), /RESTIC_PASSWORD on line 2 .* nothing is expanded/)
})

test('the rule for bind mounts applies to a directory repository', async (t) => {
  const { ok, refused, fixture } = await startSwarm(t)
  const allow = async (path: string): Promise<void> => {
    const body = { admission: { 'bind-mounts': { mode: 'enforce', allow: [path] } } }
    const reply = await send(fixture.socketPath, { method: 'POST', path: '/skein/policy', body })
    t.true(reply.status < 300, reply.text)
  }
  await allow('/srv')
  await refused(`${CREATE} ${LABELS} web:1`, /"bind-mounts".*the repository's directory is not/)
  await allow('/mnt')
  await ok(`${CREATE} ${LABELS} web:1`)
})

test("the state's backups need a key of their own", async (t) => {
  const { ok, refused, file } = await startSwarm(t)
  const update = 'swarm update --backup-schedule @daily --backup-repository repo'
  for (const [name, key] of Object.entries({ short: 'abc', same: PASSWORD, key: 'k'.repeat(32) }))
    await ok(`secret create ${name} ${await file(name, `${key}\r\n`)}`)
  await refused(update, /need --backup-key/)
  await refused(`${update} --backup-key short`, /at least 20 characters/)
  await refused(`${update} --backup-key repo`, /must be one line/)
  await refused(`${update} --backup-key same`, /must differ from the repository's password/)
  await ok(`${update} --backup-key key`)
  await refused('secret rm key', /in use by the backups of the swarm's state/)
  await ok('swarm update --backup-schedule off')
  await ok('secret rm key repo')
})
