// What the agent has written into the page that it served.

import { namespaceOf } from './namespace';

export type Settings = {
  /** Where the pages are, with a slash at both ends: `ui_config.content_path`. */
  path: string;
  /** The datacenter of the agent. */
  datacenter: string;
  acls: boolean;
  /** `ui_config.metrics_provider`: whether the agent passes questions on to Prometheus. */
  metrics: boolean;
  /** `ui_config.dashboard_url_templates`, by what they are about. */
  dashboards: Record<string, string>;
};

const defaults: Settings = {
  path: '/ui/',
  datacenter: 'dc1',
  acls: false,
  metrics: false,
  dashboards: {},
};

function read(): Settings {
  const text = globalThis.document?.querySelector('meta[name=settings]')?.getAttribute('content');
  return { ...defaults, ...JSON.parse(text || '{}') };
}

export const settings = read();

/** Fills in a template of `dashboard_url_templates`; `undefined` if it leads to no web page. */
export function dashboard(template: string | undefined, service: string, datacenter: string) {
  const values: Record<string, string> = {
    'Service.Name': service,
    'Service.Namespace': namespaceOf(service),
    'Service.Partition': 'default',
    Datacenter: datacenter,
  };
  const url = template?.replace(/\{\{\s*([\w.]+)\s*\}\}/g, (_, name: string) =>
    encodeURIComponent(values[name] ?? ''),
  );
  return url && /^https?:\/\//i.test(url) ? url : undefined;
}
