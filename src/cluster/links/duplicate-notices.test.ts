import test from 'ava'
import { parseBody } from '../../base/mesh-method.ts'
import { DUPLICATE_METHOD } from './duplicate-notices.ts'

test('a notice must have the addresses of both machines', (t) => {
  const notice = ['node', '192.0.2.1', '192.0.2.2']
  t.deepEqual(parseBody(DUPLICATE_METHOD.request, notice, 'notice'), notice)
  t.throws(() => parseBody(DUPLICATE_METHOD.request, notice.slice(0, 2), 'notice'), {
    code: 'INVALID_ARGUMENT',
  })
})
