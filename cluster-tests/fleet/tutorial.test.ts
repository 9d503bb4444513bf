/**
 * Follows the tutorial as typed, on a laptop that has the single executable and no checkout. The
 * nodes and the backup server are bare Debian containers with systemd and sshd. Only the Internet is
 * substituted:
 *
 * - Docker Hub is a stand-in. Each node finds it through /etc/hosts, and trusts it through a systemd
 *   drop-in. Its images have this machine's PostgreSQL, Bun and Traefik, and are not the official
 *   ones. PostgreSQL has the entrypoint of `examples/debian-images`.
 * - Let's Encrypt is Pebble, which the entrypoint of the Traefik image selects.
 * - The laptop's .curlrc trusts Pebble's root, and resolves the domain to all three nodes.
 * - apt uses a repository on each machine, and the laptop's ssh accepts new host keys.
 *
 * The test also does what the text asks of the reader: it repeats commands, pastes the ID of a
 * snapshot, and switches node1 off and on. While node1 is off, it deploys a second stack with
 * the key of the CI guide, in a folder that has only the files that belong in Git.
 */
import test from 'ava'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import type { Fleet, Result } from './machines.ts'
import { startFleet } from './operator.ts'
import { startInternet } from '../guides/internet.ts'
import { Reader } from '../guides/reader.ts'
import { PSQL, missingPostgres } from '../harness/postgres.ts'

const TUTORIAL = 'start/tutorial.md'
const CI_GUIDE = 'deploy-from-ci.md'
const DOMAIN = 'notes.example.com'
const FIRST_NOTE = '{"id":1,"text":"Buy milk","done":false}\n'

const missing =
  missingPostgres ??
  firstMissing('root', 'mounts', 'namespaces', 'busybox', 'openssl', 'pebble', 'traefik', 'bun')
const { serial } = testUnless(missing)

const cleanup = new AsyncDisposableStack()
let fleet: Fleet
let reader: Reader

test.before(async () => {
  if (missing !== undefined) return
  fleet = cleanup.use(await startFleet(4, { prefix: 'node', network: '198.51.100' }))
  cleanup.use(await startInternet(fleet, fleet.machines.slice(0, 3), DOMAIN))
  await fleet.machine(3).run('chown -R admin: ~admin')
  reader = new Reader(fleet.laptop, 'notes')
})

test.afterEach.always(async (t) => {
  if (missing !== undefined) return
  if (!t.passed) await reader.try('skein status; skein stack ps --no-trunc notes')
  t.log(reader.takeTranscript())
})

test.after.always(() => cleanup.disposeAsync())

const tasksOf = (service: string, field: string): Promise<string> =>
  reader.run(`skein service ps --filter desired-state=running --format '{{.${field}}}' ${service}`)

serial('the first deployment serves the app, and a migration restarts nothing', async (t) => {
  await reader.follow(TUTORIAL, '1.')
  const [, logs = '', notes] = await reader.follow(TUTORIAL, '2.')
  t.regex(logs, /migrate.*CREATE TABLE/)
  t.is(notes, '{"id":1,"text":"Buy milk"}\n')
  const tasks = await tasksOf('notes_db notes_web', 'ID')
  t.is((await reader.follow(TUTORIAL, '3.')).at(-1), FIRST_NOTE)
  t.is(await tasksOf('notes_db notes_web', 'ID'), tasks)
})

serial('three nodes serve the app over HTTPS, with a certificate from ACME', async (t) => {
  await reader.follow(TUTORIAL, '4.')
  t.regex(await tasksOf('notes_web', 'Node'), /^(?=.*node2)(?=.*node3)/s)
  t.is((await reader.follow(TUTORIAL, '5.')).at(-1), FIRST_NOTE)
  for (const { address } of fleet.machines.slice(0, 3)) {
    const request = `curl --write-out '%{certs}' --connect-to ::${address}: https://${DOMAIN}/ | head -3`
    t.regex(await reader.run(request), /Buy milk[^]*Issuer:.*Pebble Intermediate CA/)
  }
  t.is(
    (await reader.try(`curl --disable --connect-to ::198.51.100.1: https://${DOMAIN}/`)).status,
    60,
    'an unknown authority is refused',
  )
  t.is((await reader.try('curl http://198.51.100.1:8080/')).status, 7, 'the old port is closed')
})

serial('the database gets a copy, and a backup on the server', async (t) => {
  await reader.follow(TUTORIAL, '6.', {
    repeat: {
      'skein explain notes_db': /the copy of volume notes_db on node node[23]/,
      'skein volume snapshots notes_db': /notes_db\.1 +node1/,
    },
  })
  t.regex(await fleet.machine(3).run('ls ~admin/notes-backups/snapshots'), /^\w{64}$/m)
})

serial('CI gets a key', async (t) => {
  await reader.follow(CI_GUIDE, '1.')
  t.regex(await reader.run('skein key ls'), /^ci +shop .*port=8080/m)
})

serial('the app and the laptop keep working when the first manager dies', async (t) => {
  t.is(await tasksOf('notes_db', 'Node'), 'node1\n')
  t.is(await reader.run('skein info --format "{{.Name}}"'), 'node1\n')
  fleet.hosts.setLink(0, 'down')
  await fleet.machine(0).cutPower()
  const [, before, after] = await reader.follow(TUTORIAL, '7.', {
    repeat: { 'skein status': /notes_db moved: started on a copy/ },
  })
  t.is(before, FIRST_NOTE)
  t.regex(after ?? '', /^.*"Buy milk".*\n.*"Replace node1".*\n$/)
  t.regex(await tasksOf('notes_db', 'Node'), /^node[23]\n$/)
})

serial('a restore brings back the deleted note', async (t) => {
  const [SNAPSHOT = ''] = (await reader.run('skein volume snapshots -q notes_db')).split('\n')
  const outputs = await reader.follow(TUTORIAL, '8.', {
    paste: { SNAPSHOT },
    repeat: { 'skein volume restore --snapshot SNAPSHOT notes_db': /^notes_db$/m },
  })
  t.is(outputs[0], 'DELETE 2\n')
  t.is(outputs.at(-1), FIRST_NOTE)
})

/** Deploys the tutorial's first project as a CI job would: with its variables and an empty home. */
function runJob(args = ''): Promise<Result> {
  const job = 'HOME=$PWD/runner PATH=$PWD/runner DB_PASSWORD=changeme SKEIN_KEY="$(cat ci-key)"'
  return reader.try(`env -i --chdir checkout ${job} skein deploy ${args}`)
}

const request = (data = ''): Promise<string> =>
  reader.run(`curl --fail ${data} http://198.51.100.2:8080/`)

serial('a CI job previews and deploys a stack while the first manager is down', async (t) => {
  await reader.run('mkdir checkout runner && cp *.sql *.js checkout && ln -s ~/bin/skein runner')
  const update = 'update_config: {order: start-first, failure_action: rollback, monitor: 10s}'
  await reader.run(`sed 's/^name: notes/name: shop/' compose.yaml >checkout/compose.yaml`)
  await reader.run(`echo 'services: {web: {deploy: {${update}}}}' >checkout/compose.override.yaml`)
  const refusal = await runJob()
  t.is(refusal.status, 1)
  const grants = refusal.stderr.match(/skein key update .*/g) ?? []
  t.regex(grants.join(), /volume=shop_db.*image=oven\/bun/)
  for (const command of grants) await reader.run(command)

  const preview = await runJob('--dry-run')
  t.is(preview.status, 10)
  t.regex(preview.stdout, /shop_migrate/)
  const deployment = await runJob()
  t.is(deployment.status, 0)
  t.is(await request(`--data 'Buy milk'`), FIRST_NOTE)
  t.notRegex(JSON.stringify([preview, deployment]), /changeme/)
  t.regex(await reader.run('skein audit'), /key:ci.*shop_migrate/)
})

serial('a CI job fails on a failed migration and on a rollback', async (t) => {
  const tasks = await tasksOf('shop_web', 'ID')
  await reader.run(`echo 'throw new Error("broken release")' >checkout/server.js`)
  await reader.run(`echo 'delete from notes; select nonsense;' >checkout/schema.sql`)
  const migration = await runJob()
  t.is(migration.status, 1)
  t.regex(migration.stderr, /column "nonsense" does not exist/)
  t.is(await tasksOf('shop_web', 'ID'), tasks)

  await reader.run('cp schema.sql checkout')
  const update = await runJob()
  t.is(update.status, 1)
  t.regex(update.stderr, /roll(?:ed )?back/)
  t.regex(update.stderr, /broken release/)
  t.regex(await request(), /Buy milk/)
  await reader.run('skein stack rm shop')
})

serial('the first manager returns, and the database stays on its new node', async (t) => {
  const node = await tasksOf('notes_db', 'Node')
  fleet.hosts.reset(0)
  await fleet.machine(0).powerOn()
  const [, timeline = ''] = await reader.follow(TUTORIAL, '9.', {
    repeat: { 'skein node ls': /(?:\bReady\b[^]*){3}/ },
  })
  t.is(await tasksOf('notes_db', 'Node'), node)
  t.regex(
    await reader.repeat(`curl --connect-to ::198.51.100.1: https://${DOMAIN}/`, /milk/),
    /^.*Buy milk.*\n$/,
  )
  t.regex(timeline, /notes_db/)
  t.regex(timeline, /node1.*(?:power|unclean)/i)
  await reader.try('skein status')
})

serial('a client on the laptop reaches the unpublished database', async (t) => {
  await using _forwarder = reader.start(TUTORIAL, '10.')
  const query = `${PSQL} -At -c 'select text from notes' postgres://postgres:changeme@127.0.0.1:15432`
  t.is(await reader.repeat(query, /milk/), 'Buy milk\n')
})

serial('the app can be removed', async (t) => {
  await reader.follow(TUTORIAL, 'Clean up')
  t.is(await reader.run('skein service ls -q'), '')
})
