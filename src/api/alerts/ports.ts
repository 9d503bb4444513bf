/** The API's interface to alerts. Implemented by `monitoring/alerts/`. */
export interface Alerts {
  test(id: string): Promise<void>
}
