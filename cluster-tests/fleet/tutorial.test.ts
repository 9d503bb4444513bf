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
 * snapshot, and switches node1 off and on. While node1 is off, it runs the script of the guide to
 * deploying from CI, in a folder that has only the files that belong in Git.
 */
import test from 'ava'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import type { Fleet, Result } from './machines.ts'
import { startFleet } from './operator.ts'
import { startInternet } from '../guides/internet.ts'
import { Reader } from '../guides/reader.ts'
import { PSQL, missingPostgres } from '../harness/postgres.ts'

const TUTORIAL = 'tutorial.md'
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

serial('the managers get an account for CI', async (t) => {
  await reader.follow(CI_GUIDE, '1.')
  t.is(
    await reader.run(
      'ssh -i ci-key -F none -o UserKnownHostsFile=ci-known-hosts ci@198.51.100.1 id -Gn',
    ),
    'ci skein\n',
  )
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

/** Runs the script as a CI job would: with its variables, the system's ssh and an empty home. */
function runJob(args: string, variables = ''): Promise<Result> {
  const job = [
    'HOME=$PWD/runner PATH=$PWD/runner:/usr/bin:/bin DB_PASSWORD=changeme',
    'MANAGERS="ci@198.51.100.1 ci@198.51.100.2 ci@198.51.100.3" SSH_KEY="$(cat ci-key)"',
    'SSH_KNOWN_HOSTS="$(cat ci-known-hosts)" BACKUP_SETTINGS="$(cat backup.env)"',
  ]
  return reader.try(`env -i --chdir checkout ${job.join(' ')} ${variables} sh deploy.sh ${args}`)
}

const request = (): Promise<string> => reader.run(`curl --fail https://${DOMAIN}/`)

serial('a CI job previews and deploys a change while the first manager is down', async (t) => {
  await reader.follow(CI_GUIDE, '2.')
  await reader.run(
    'mkdir checkout runner && cp *.yaml *.sql *.js deploy.sh checkout && ln -s ~/bin/skein runner',
  )
  await reader.run(`echo 'alter table notes add if not exists due date;' >>checkout/schema.sql`)
  const preview = await runJob('--dry-run=true')
  t.is(preview.status, 0)
  t.regex(preview.stdout, /notes_migrate/)
  t.is(await request(), FIRST_NOTE)

  const deployment = await runJob('--dry-run=false')
  t.is(deployment.status, 0)
  t.regex(await request(), /"Buy milk".*"due":null/)
  t.notRegex(JSON.stringify([preview, deployment]), /changeme|PRIVATE KEY/)
  t.regex(await reader.run('skein audit'), /\bci\b.*notes_migrate/)
})

serial('a CI job fails on a wrong host key, a failed migration and a rollback', async (t) => {
  const unknownHost = await runJob(
    '',
    'MANAGERS=ci@198.51.100.2 SSH_KNOWN_HOSTS="198.51.100.2 $(cat ci-key.pub)"',
  )
  t.is(unknownHost.status, 1)
  t.regex(unknownHost.stderr, /host key/i)

  const tasks = await tasksOf('notes_web', 'ID')
  await reader.run(`echo 'throw new Error("broken release")' >checkout/server.js`)
  await reader.run(`echo 'delete from notes; select nonsense;' >checkout/schema.sql`)
  const migration = await runJob('')
  t.is(migration.status, 1)
  t.regex(migration.stderr, /column "nonsense" does not exist/)
  t.is(await tasksOf('notes_web', 'ID'), tasks)

  await reader.run('cp schema.sql checkout')
  const update = await runJob('')
  t.is(update.status, 1)
  t.regex(update.stderr, /roll(?:ed )?back/)
  t.regex(update.stderr, /broken release/)
  t.regex(await request(), /Buy milk/)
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
