import test from 'ava'
import type { ApiRequest } from '../../http/request.ts'
import { buildWarnings, decodeBuildOptions, decodeRegistryConfig } from './build-query.ts'

function request(query: string): ApiRequest {
  return { query: new URLSearchParams(query) } as ApiRequest
}

test('the parameters that clients send for unset options change nothing', (t) => {
  const unset = request(
    'buildargs={}&cachefrom=[]&cgroupparent=&cpuperiod=0&cpusetcpus=&labels=null&memswap=0&networkmode=default' +
      '&nocache=False&outputs=&q=False&rm=False&squash=False&t=&target=&ulimits=null&version=1',
  )
  t.deepEqual(decodeBuildOptions(unset), decodeBuildOptions(request('')))
  t.deepEqual(buildWarnings(unset), [])
})

test('lists, build arguments and hosts are decoded', (t) => {
  const options = decodeBuildOptions(
    request(
      'platform=linux/amd64, linux/arm64&buildargs={"A":"","B":null}&extrahosts=a:[::1]&extrahosts=b=host-gateway',
    ),
  )
  t.deepEqual(options.platforms, ['linux/amd64', 'linux/arm64'])
  t.deepEqual([...options.buildArgs], [['A', '']])
  t.deepEqual(options.run.extraHosts, ['a:::1', 'b:127.0.0.1'])
})

test('a parameter that is malformed or cannot be obeyed is refused', (t) => {
  const cases = {
    'remote=https://example.test/app.git': /remote context is not supported/,
    'outputs=[{"Type":"local"}]': /--output needs BuildKit/,
    'squash=1': /--squash is not supported/,
    'securityopt=x': /--security-opt is not supported/,
    'version=2': /does not include BuildKit/,
    'isolation=hyperv': /only applies to Windows/,
    'memory=-1': /memory must be an integer of at least 0/,
    'buildargs={"A":"\\u0000"}': /buildargs parameter is malformed/,
    'labels=[': /labels parameter is malformed/,
    'extrahosts=nas': /expected HOST:ADDRESS/,
  }
  for (const [query, message] of Object.entries(cases))
    t.throws(() => decodeBuildOptions(request(query)), { message })
})

test('X-Registry-Config gives the credentials for each registry that has any', (t) => {
  const config = { 'nas:5000': { username: 'ann', password: 'x' }, 'other.test': {} }
  const decoded = decodeRegistryConfig(Buffer.from(JSON.stringify(config)).toString('base64url'))
  t.deepEqual(
    [...decoded].map(([address, { username }]) => [address, username]),
    [['nas:5000', 'ann']],
  )
  t.throws(() => decodeRegistryConfig('bm90IEpTT04'), { message: /^X-Registry-Config/ })
})
