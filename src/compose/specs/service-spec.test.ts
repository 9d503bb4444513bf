import test from 'ava'
import type { StackContext } from '../file-references.ts'
import { buildServiceSpec } from './service-spec.ts'

test('only the dependencies between services with replicas at each site become a label', (t) => {
  const deploy = { labels: { 'skein.replicas-per-site': '1' } }
  const depends_on = {
    db: {},
    central: {},
    migrate: { condition: 'service_completed_successfully' },
  }
  const services = {
    central: { image: 'a' },
    db: { image: 'a', deploy },
    migrate: { image: 'a', deploy },
    till: { image: 'a', depends_on, deploy },
    reports: { image: 'a', depends_on },
    eager: {
      image: 'a',
      depends_on,
      deploy: { labels: { ...deploy.labels, 'skein.schedule.after': '' } },
    },
  }
  const context = { name: 's', stack: { services, networks: {} } } as unknown as StackContext
  t.deepEqual(
    ['db', 'till', 'reports', 'eager'].map(
      (name) => buildServiceSpec(name, context).Labels?.['skein.schedule.after'],
    ),
    [undefined, 's_db,s_migrate:completed', undefined, ''],
  )
})
