import { collector, gauge, sample, seconds } from '../../monitoring/collector.ts'
import type { CertificateReport } from './workload/node-identities.ts'

export interface CertificateSource {
  /** Returns undefined outside a swarm. */
  readonly certificates: () => readonly CertificateReport[] | undefined
}

/** `path` is the path of a SPIFFE ID that the node's tasks use, such as `/shop/api`. */
export const identityMetrics = collector(
  'identities',
  (sources: CertificateSource) => sources.certificates(),
  [
    gauge(
      'skein_identity_valid{path}',
      '1 if the node has a certificate that has not expired and whose root is trusted, otherwise 0.',
      (reports) => reports.map(({ path, isValid }) => sample({ path }, Number(isValid))),
    ),
    gauge('skein_identity_expiry_time_seconds{path}', 'When the certificate expires.', (reports) =>
      reports.map(({ path, expiryMs }) => sample({ path }, seconds(expiryMs, 1e3))),
    ),
  ],
)
