// An OpenID Connect provider on loopback that issues RS256 access tokens to one client.
// Usage: server.js PEM CLIENT_ID CLIENT_SECRET. It prints its HTTP URL and its HTTPS URL.
'use strict'

const { generateKeyPairSync } = require('node:crypto')
const { once } = require('node:events')
const { readFileSync } = require('node:fs')

async function listen(scheme, options) {
  const server = require(`node:${scheme}`).createServer(options).listen(0, '127.0.0.1')
  await once(server, 'listening')
  return { server, url: `${scheme}://127.0.0.1:${server.address().port}` }
}

async function main(pem, client_id, client_secret) {
  const { default: Provider } = await import(require.resolve('oidc-provider'))
  const listeners = [await listen('http', {}), await listen('https', { key: readFileSync(pem), cert: readFileSync(pem) })]
  const provider = new Provider(listeners[0].url, {
    clients: [{ client_id, client_secret, grant_types: ['client_credentials'], redirect_uris: [], response_types: [] }],
    jwks: { keys: [generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' })] },
    ttl: { ClientCredentials: 600 },
    features: {
      clientCredentials: { enabled: true },
      devInteractions: { enabled: false },
      resourceIndicators: {
        defaultResource: () => 'urn:rookery',
        getResourceServerInfo: (_, audience) => ({ audience, scope: '', accessTokenFormat: 'jwt' }),
      },
    },
  })
  for (const { server } of listeners) server.on('request', provider.callback())
  console.log(...listeners.map(({ url }) => url))
}

main(...process.argv.slice(2))
