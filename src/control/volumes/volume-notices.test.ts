import test from 'ava'
import { Store } from '../../store/store.ts'
import { dataNotice } from './volume-notices.ts'

const on = (nodeId: string, volume: string) => ({ nodeId, hostname: nodeId, volumes: [volume] })

test('a notice names the newest kept volumes, in whatever order they were reported', (t) => {
  const renamed = [
    on('n1', 'db-kept-20260102-000000'),
    on('n2', 'db-kept-20260101-000000'),
    on('n2', 'db-kept-20260103-000000'),
  ]
  const notice = dataNotice(new Store(), { current: on('n1', 'db'), abandoned: [], renamed }, 'n1')
  t.deepEqual(notice?.message.match(/db-kept-\d+/g), ['db-kept-20260102', 'db-kept-20260103'])
})
