//! The limits for clients, as options of `drey start`.

use clap::Args;
use drey_node::memory::MemoryPlan;

use super::budget::Limit;
use crate::text::size;

/// The maximum size of a request, in any protocol. It has room for the largest write, also in JSON.
pub const REQUEST_BYTES_MAX: usize = drey_core::limits::COMMAND_BYTES_MAX;

/// The limits for clients.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
#[command(next_help_heading = "Limits for clients")]
pub struct Settings {
    /// Maximum concurrent calls of all clients; each client can always make 16
    #[arg(long, env = "DREY_MAX_CALLS", value_name = "N", default_value_t = 16_384, value_parser = clap::value_parser!(u32).range(1..), hide_env_values = true)]
    pub max_calls: u32,
    /// Maximum concurrent calls per client connection; the client delays further calls
    #[arg(long, env = "DREY_MAX_CALLS_PER_CLIENT", value_name = "N", default_value_t = 2_048, value_parser = clap::value_parser!(u32).range(1..), hide_env_values = true)]
    pub max_calls_per_client: u32,
    /// Maximum concurrent scans per client connection
    #[arg(long, env = "DREY_MAX_SCANS_PER_CLIENT", value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..), hide_env_values = true)]
    pub max_scans_per_client: u32,
    /// Maximum watches and other endless calls per client connection
    #[arg(long, env = "DREY_MAX_WATCHES_PER_CLIENT", value_name = "N", default_value_t = 1_024, value_parser = clap::value_parser!(u32).range(1..), hide_env_values = true)]
    pub max_watches_per_client: u32,
    /// Maximum memory for the requests of all clients
    #[arg(long, env = "DREY_MAX_REQUEST_MEMORY", value_name = "BYTES", default_value = "256MiB", value_parser = size::parse, hide_env_values = true)]
    pub max_request_memory: u64,
    /// Maximum memory for requests per client connection
    #[arg(long, env = "DREY_MAX_REQUEST_MEMORY_PER_CLIENT", value_name = "BYTES", default_value = "64MiB", value_parser = size::parse, hide_env_values = true)]
    pub max_request_memory_per_client: u64,
    /// Maximum size of a request; cannot exceed 96MiB, or an eighth of --memory
    #[arg(long, env = "DREY_MAX_REQUEST_SIZE", value_name = "BYTES", default_value = "96MiB", value_parser = size::parse, hide_env_values = true)]
    pub max_request_size: u64,
    /// Maximum total size of large writes in progress
    ///
    /// Further large writes wait. With a lower value, small writes are faster beside large ones. Requests above
    /// 4MiB have a queue of their own.
    #[arg(long, env = "DREY_MAX_WRITE_QUEUE", value_name = "BYTES", default_value = "4MiB", value_parser = size::parse, hide_env_values = true)]
    pub max_write_queue: u64,
    /// Maximum memory for replies that clients have not received yet
    #[arg(long, env = "DREY_MAX_REPLY_MEMORY", value_name = "BYTES", default_value = "256MiB", value_parser = size::parse, hide_env_values = true)]
    pub max_reply_memory: u64,
    /// Maximum memory for replies per client connection
    #[arg(long, env = "DREY_MAX_REPLY_MEMORY_PER_CLIENT", value_name = "BYTES", default_value = "64MiB", value_parser = size::parse, hide_env_values = true)]
    pub max_reply_memory_per_client: u64,
    /// Maximum size of the reply to a read; cannot exceed 64MiB, or an eighth of --memory
    ///
    /// Redis commands on collections may return an eighth more, and five times as much up to 15MiB.
    #[arg(long, env = "DREY_MAX_REPLY_SIZE", value_name = "BYTES", default_value = "64MiB", value_parser = size::parse, hide_env_values = true)]
    pub max_reply_size: u64,
    #[expect(rustdoc::bare_urls, reason = "the help shows it as well")]
    /// Web pages that may call the node from a browser, such as https://example.com; * allows all
    #[arg(
        long = "cors-origin",
        env = "DREY_CORS_ORIGIN",
        value_name = "ORIGIN",
        value_delimiter = ',',
        hide_env_values = true
    )]
    pub cors_origins: Vec<String>,
    /// Further host names under which HTTP clients without credentials reach the node, such as *.example.com
    ///
    /// Addresses, advertised names, names without a dot, and those that end in .internal, .local, .localhost or .svc
    /// need no entry.
    #[arg(
        long = "allow-host",
        env = "DREY_ALLOW_HOST",
        value_name = "HOST",
        value_delimiter = ',',
        hide_env_values = true
    )]
    pub allowed_hosts: Vec<String>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            max_calls: 16_384,
            max_calls_per_client: 2_048,
            max_scans_per_client: 32,
            max_watches_per_client: 1_024,
            max_request_memory: 256 << 20,
            max_request_memory_per_client: 64 << 20,
            max_request_size: REQUEST_BYTES_MAX as u64,
            max_write_queue: 4 << 20,
            max_reply_memory: 256 << 20,
            max_reply_memory_per_client: 64 << 20,
            max_reply_size: 64 << 20,
            cors_origins: Vec::new(),
            allowed_hosts: Vec::new(),
        }
    }
}

/// All limits by name. [`Budgets`](super::Budgets) counts their use.
#[derive(Debug)]
pub struct Limits {
    /// Calls of all clients, beyond those that each client can always make.
    pub calls: Limit,
    /// Calls of one client.
    pub client_calls: Limit,
    /// Scans of one client that hold a view.
    pub client_scans: Limit,
    /// Watches of one client.
    pub client_watches: Limit,
    /// Memory of all requests.
    pub request_bytes: Limit,
    /// Memory of one client's requests.
    pub client_request_bytes: Limit,
    /// Memory of one request.
    pub call_request_bytes: Limit,
    /// Large writes in progress.
    pub write_queue_bytes: Limit,
    /// Memory of all replies.
    pub reply_bytes: Limit,
    /// Memory of the replies to one client.
    pub client_reply_bytes: Limit,
    /// Memory of one reply.
    pub call_reply_bytes: Limit,
}

impl Limits {
    /// Creates the limits from the settings.
    pub fn new(settings: &Settings) -> Limits {
        let request_size = settings.max_request_size.min(REQUEST_BYTES_MAX as u64);
        let reply_size = settings.max_reply_size.min(drey_core::limits::REPLY_BYTES_MAX as u64);
        Limits {
            calls: Limit::new("calls", "--max-calls", settings.max_calls.into()),
            client_calls: Limit::new("client_calls", "--max-calls-per-client", settings.max_calls_per_client.into()),
            client_scans: Limit::new("client_scans", "--max-scans-per-client", settings.max_scans_per_client.into()),
            client_watches: Limit::new(
                "client_watches",
                "--max-watches-per-client",
                settings.max_watches_per_client.into(),
            ),
            request_bytes: Limit::new("request_bytes", "--max-request-memory", settings.max_request_memory),
            client_request_bytes: Limit::new(
                "client_request_bytes",
                "--max-request-memory-per-client",
                settings.max_request_memory_per_client,
            ),
            call_request_bytes: Limit::new("call_request_bytes", "--max-request-size", request_size),
            write_queue_bytes: Limit::new("write_queue_bytes", "--max-write-queue", settings.max_write_queue),
            reply_bytes: Limit::new("reply_bytes", "--max-reply-memory", settings.max_reply_memory),
            client_reply_bytes: Limit::new(
                "client_reply_bytes",
                "--max-reply-memory-per-client",
                settings.max_reply_memory_per_client,
            ),
            call_reply_bytes: Limit::new("call_reply_bytes", "--max-reply-size", reply_size),
        }
    }

    /// Returns all limits, in the order of `drey node`.
    pub fn all(&self) -> [&Limit; 11] {
        [
            &self.calls,
            &self.client_calls,
            &self.client_scans,
            &self.client_watches,
            &self.request_bytes,
            &self.client_request_bytes,
            &self.call_request_bytes,
            &self.write_queue_bytes,
            &self.reply_bytes,
            &self.client_reply_bytes,
            &self.call_reply_bytes,
        ]
    }

    /// Changes the limits to those of other settings.
    pub fn change(&self, settings: &Settings) {
        let changed = Limits::new(settings);
        self.all().into_iter().zip(changed.all()).for_each(|(limit, changed)| limit.set_max(changed.max()));
    }

    /// Like [`Limits::change`], but no limit exceeds its part of the memory budget.
    pub(super) fn change_within(&self, settings: &Settings, memory: MemoryPlan) {
        let changed = Limits::new(settings);
        let parts = [
            (&self.calls, memory.calls()),
            (&self.request_bytes, memory.request_bytes()),
            (&self.client_request_bytes, memory.request_bytes()),
            (&self.call_request_bytes, memory.message_size()),
            (&self.call_reply_bytes, memory.message_size()),
            (&self.reply_bytes, memory.reply_bytes()),
            (&self.client_reply_bytes, memory.reply_bytes()),
        ];
        for (limit, changed) in self.all().into_iter().zip(changed.all()) {
            let part = parts.iter().find(|(known, _)| known.name == limit.name);
            limit.set_within(changed.max(), part.map_or(u64::MAX, |(_, part)| *part));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        settings: Settings,
    }

    #[test]
    fn the_flags_defaults_are_the_defaults() {
        assert_eq!(Line::parse_from(["drey"]).settings, Settings::default());
        let few = Line::parse_from(["drey", "--max-calls", "7", "--max-reply-memory", "1GiB"]).settings;
        assert_eq!((few.max_calls, few.max_reply_memory), (7, 1 << 30));
    }
}
