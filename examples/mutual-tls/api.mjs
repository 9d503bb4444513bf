// An HTTPS server that takes its certificate from the SPIFFE Workload API, and answers only the
// client whose SPIFFE ID is in CLIENT_ID. It has no dependencies. In your own programs, use a SPIFFE
// library if your language has one.
import { X509Certificate, createPrivateKey } from 'node:crypto'
import { connect } from 'node:http2'
import { createServer } from 'node:https'
import { createConnection } from 'node:net'
import { setTimeout } from 'node:timers/promises'

/** Maps the numbers of a protobuf message's fields to their bytes. All have a length prefix here. */
function fields(message) {
  const found = {}
  for (let offset = 0; offset < message.length;) {
    const number = message[offset++] >> 3
    let length = 0
    for (let shift = 0, more = true; more; shift += 7) {
      more = message[offset] > 127
      length |= (message[offset++] & 127) << shift
    }
    found[number] = message.subarray(offset, (offset += length))
  }
  return found
}

/** Converts concatenated DER certificates to PEM. */
function certificates(der) {
  if (der.length === 0) return ''
  const first = new X509Certificate(der)
  return first.toString() + certificates(der.subarray(first.raw.length))
}

/** @yields TLS options with this task's identity, and again after each renewal */
async function* identities() {
  const socket = new URL(process.env.SPIFFE_ENDPOINT_SOCKET).pathname
  const session = connect('http://localhost', { createConnection: () => createConnection(socket) })
  // The stream reports the same error.
  session.on('error', () => {})
  const stream = session.request({
    ':method': 'POST',
    ':path': '/SpiffeWorkloadAPI/FetchX509SVID',
    'content-type': 'application/grpc',
    'workload.spiffe.io': 'true',
  })
  // Each gRPC message has a header of five bytes, which ends with its length.
  stream.end(Buffer.alloc(5)).on('close', () => session.close())
  let pending = Buffer.alloc(0)
  for await (const chunk of stream) {
    pending = Buffer.concat([pending, chunk])
    while (pending.length >= 5 && pending.length >= 5 + pending.readUInt32BE(1)) {
      const end = 5 + pending.readUInt32BE(1)
      const { 2: chain, 3: key, 4: bundle } = fields(fields(pending.subarray(5, end))[1])
      pending = pending.subarray(end)
      const privateKey = createPrivateKey({ key, format: 'der', type: 'pkcs8' })
      const pem = privateKey.export({ format: 'pem', type: 'pkcs8' })
      yield { cert: certificates(chain), key: pem, ca: certificates(bundle) }
    }
  }
}

// The handshake proves that the client belongs to the swarm. Its ID says which service it is.
const server = createServer({ requestCert: true }, (request, response) => {
  const client = request.socket.getPeerCertificate().subjectaltname.replace('URI:', '')
  const isAllowed = client === process.env.CLIENT_ID
  response.writeHead(isAllowed ? 200 : 403).end(`${isAllowed ? 'hello' : 'refused'} ${client}\n`)
})
process.on('SIGTERM', () => server.close(() => process.exit()))

// The stream ends when the node's daemon restarts. The last certificate stays in use meanwhile.
for (;;) {
  try {
    for await (const options of identities()) {
      server.setSecureContext(options)
      if (!server.listening) server.listen(8443)
    }
  } catch (error) {
    process.stderr.write(`Workload API: ${error.message}\n`)
  }
  await setTimeout(1_000)
}
