/** A stack whose migration waits for a healthy database, and whose app waits for the migration. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { IDENTITY, SERVER, type Stack } from '../workloads.ts'
import { REPORT_START, type Start } from './start-log.ts'

/** The services, in the order of their gates. */
const SERVICES = ['db', 'migrate', 'app']

export interface Release {
  readonly image: string
  readonly version: string
  /** Whether the migration fails. */
  readonly isBroken: boolean
}

export function servicesOf({ name }: Stack): string[] {
  return SERVICES.map((service) => `${name}_${service}`)
}

/**
 * Writes the project, and returns the path of its Compose file. The database and the migration are
 * slow, so that a gate that opens early changes the order. The app starts only if the local file
 * `version` has travelled with the same deployment.
 */
export function writeProject(directory: string, stack: Stack, release: Release): string {
  const { image, version, isBroken } = release
  const service = (...script: readonly string[]): object => ({
    image,
    command: ['sh', '-c', script.join('\n').replaceAll('$', () => '$$')],
    'x-skein-templates': true,
    environment: [...IDENTITY, `VERSION=${version}`],
  })
  const deploy = { restart_policy: { delay: '1s' }, update_config: { monitor: '2s' } }
  const test = ['CMD-SHELL', 'wget -q -O /dev/null 127.0.0.1']
  const services = {
    db: {
      ...service('sleep 2', REPORT_START, SERVER),
      healthcheck: { test, start_period: '1m', start_interval: '1s' },
      deploy,
    },
    migrate: {
      ...service('sleep 3', isBroken ? 'exit 5' : REPORT_START),
      depends_on: { db: { condition: 'service_healthy' } },
      deploy: { mode: 'replicated-job', restart_policy: { condition: 'none' } },
    },
    app: {
      ...service('[ "$(cat /version)" = "$VERSION" ] || exit 4', REPORT_START, SERVER),
      depends_on: { migrate: { condition: 'service_completed_successfully' } },
      volumes: ['./version:/version'],
      ports: [`${stack.port}:80`],
      deploy: { ...deploy, update_config: { ...deploy.update_config, order: 'start-first' } },
    },
  }
  const file = join(directory, 'compose.yml')
  mkdirSync(directory, { recursive: true })
  writeFileSync(join(directory, 'version'), version)
  writeFileSync(file, JSON.stringify({ name: stack.name, services }))
  return file
}

/** Lists the services that ran a version before the service that they depend on was ready for it. */
export function skippedGates(stack: Stack, starts: readonly Start[]): string[] {
  const services = servicesOf(stack)
  const ready = new Set<string>()
  return starts.flatMap(({ service, version, node }) => {
    const dependency = services[services.indexOf(service) - 1]
    ready.add(`${service} ${version}`)
    if (dependency === undefined || ready.has(`${dependency} ${version}`)) return []
    return `${service} ran ${version} on ${node} before ${dependency}`
  })
}
