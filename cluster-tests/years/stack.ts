/** The stack that the site runs: PostgreSQL, a web app and a nightly job. */
import { globSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '../../scripts/daemon-process.ts'
import { PSQL } from '../harness/postgres.ts'

export const STACK = 'shop'
export const VOLUME = `${STACK}_db`
/** Each of these has a new tag every week, so the channel signs more than 1,000 in five years. */
export const WEEKLY_IMAGES = ['web', 'report', 'admin', 'import'] as const
/** The database gets a new image once a quarter. */
export const databaseVersion = (week: number): number => Math.floor(week / 13)

/** The containers run this machine's PostgreSQL. */
const HOST_FILES = ['/usr', '/lib', ...globSync('/lib64'), '/etc/passwd', '/etc/group']
const ENTRYPOINT = join(ROOT, 'examples/debian-images/postgres/docker-entrypoint.sh')

const QUERY = `PGPASSWORD=$$(cat /run/secrets/password) PGCONNECT_TIMEOUT=2 ${PSQL} -AtX -h db -U postgres -c`
const REPORT = 'insert into reports select max(n) from weeks on conflict do nothing'

/** `/cgi-bin/week` answers with the app's version and the last week in the database. */
const WEB_APP = `mkdir -p /dev/www/cgi-bin; cd /dev/www
echo '#!/bin/sh
printf "Content-Type: text/plain\\r\\n\\r\\n%s " $$(cat /version)
${QUERY} "select max(n) from weeks"' >cgi-bin/week
chmod +x cgi-bin/week; trap exit TERM; httpd -f & wait`

/** Returns the stack file of a week. */
export function stackFile(week: number): string {
  const volumes = HOST_FILES.map((path) => `${path}:${path}:ro`)
  const update_config = { monitor: '1s' }
  const db = {
    image: `db:${databaseVersion(week)}`,
    command: ['/usr/bin/dash', '/start', 'postgres', '-c', 'unix_socket_directories='],
    environment: { PGDATA: '/data/pgdata', POSTGRES_PASSWORD_FILE: '/run/secrets/password' },
    volumes: [...volumes, `${ENTRYPOINT}:/start:ro`, 'db:/data'],
    secrets: ['password'],
    ports: ['15432:5432'],
    stop_signal: 'SIGINT',
    deploy: {
      update_config,
      labels: {
        'skein.standby': '3s',
        'skein.backup': '0 3 * * *',
        'skein.backup.repository': 'repository',
      },
    },
  }
  const client = { volumes, secrets: ['password'] }
  const web = {
    ...client,
    image: `web:${week}`,
    command: ['sh', '-c', WEB_APP],
    configs: [{ source: 'version', target: '/version' }],
    ports: ['80:80'],
    deploy: { mode: 'global', update_config },
  }
  const report = {
    ...client,
    image: `report:${week}`,
    command: ['sh', '-c', `${QUERY} '${REPORT}'`],
    deploy: { mode: 'replicated-job', labels: { 'skein.schedule': '0 2 * * *' } },
  }
  const idle = (name: string): object => ({ image: `${name}:${week}`, deploy: { replicas: 0 } })
  const stack = {
    services: { db, web, report, admin: idle('admin'), import: idle('import') },
    volumes: { db: {} },
    configs: { version: { content: String(week) } },
    secrets: { password: { environment: 'PASSWORD' }, repository: { environment: 'REPOSITORY' } },
  }
  return JSON.stringify(stack, undefined, 2)
}
