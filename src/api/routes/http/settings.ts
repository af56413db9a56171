/** Converts the settings of the HTTP ingress between their JSON and their stored form. */
import type { UpdateHttpRequest } from '../../../../proto/gen/control.ts'
import { AcmeSettings, type HttpSettings } from '../../../../proto/gen/objects.ts'
import type { HttpEnableRequest, HttpSettingsJson } from '../../../shared/api-types/http.ts'

export function toHttpUpdate(body: HttpEnableRequest): UpdateHttpRequest {
  return {
    enabled: true,
    httpPort: body.HttpPort,
    httpsPort: body.HttpsPort,
    trustedProxies: body.TrustedProxies && { ranges: body.TrustedProxies },
    proxyProtocolFrom: body.ProxyProtocolFrom && { ranges: body.ProxyProtocolFrom },
    redirectsToHttps: body.RedirectToHttps,
    acme: {
      email: body.Email,
      directoryUrl: body.AcmeDirectory,
      caPem: body.AcmeCA,
      eabKeyId: body.EabKeyID,
      eabSecret: body.EabSecret,
      challenge: body.Challenge,
      dnsProvider: body.DnsProvider,
      dnsSecret: body.DnsSecret,
      dnsResolver: body.DnsResolver,
    },
  }
}

export function toHttpSettingsJson(settings: HttpSettings | undefined): HttpSettingsJson {
  const acme = settings?.acme ?? AcmeSettings.create()
  return {
    HttpPort: settings?.httpPort ?? 0,
    HttpsPort: settings?.httpsPort ?? 0,
    TrustedProxies: settings?.trustedProxies ?? [],
    ProxyProtocolFrom: settings?.proxyProtocolFrom ?? [],
    RedirectToHttps: settings?.redirectsToHttps ?? false,
    Email: acme.email,
    AcmeDirectory: acme.directoryUrl,
    AcmeCA: acme.caPem,
    EabKeyID: acme.eabKeyId,
    EabSecret: acme.eabSecret,
    Challenge: acme.challenge,
    DnsProvider: acme.dnsProvider,
    DnsSecret: acme.dnsSecret,
    DnsResolver: acme.dnsResolver,
  }
}
