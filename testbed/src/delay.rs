//! Packet delay for one host, on kernels without netem: the gateway routes its packets through a program that holds them.

use std::io::Read as _;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::Duration;

use crate::gateway::Gateway;
use crate::net::Net;

/// Holds each packet for a while. It ends with its standard input.
const HOLD: &str = r#"
import collections, fcntl, os, select, struct, sys, time
name, delay = sys.argv[1].encode(), float(sys.argv[2])
tun = os.open("/dev/net/tun", os.O_RDWR)
fcntl.ioctl(tun, 0x400454CA, struct.pack("16sH", name, 0x1001))
print("ready", flush=True)
held = collections.deque()
while True:
    wait = max(0, held[0][0] - time.monotonic()) if held else None
    ready = select.select([tun, 0], [], [], wait)[0]
    if 0 in ready:
        break
    if tun in ready:
        held.append((time.monotonic() + delay, os.read(tun, 65536)))
    while held and held[0][0] <= time.monotonic():
        os.write(tun, held.popleft()[1])
"#;

/// Holds the packets for one address, until it is dropped.
#[derive(Debug)]
pub(crate) struct Delay {
    holder: Child,
    gateway: Arc<Gateway>,
    rules: [String; 2],
    pub(crate) time: Duration,
}

impl Delay {
    pub(crate) fn new(net: &Net, time: Duration) -> Delay {
        let address = net.address();
        let serial = address.octets()[2];
        let tun = format!("slow{serial}");
        let table = format!("52{serial:0>3}");
        let mut command = net.gateway.command("python3");
        command.args(["-c", HOLD, &tun, &time.as_secs_f64().to_string()]);
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        holder.stdout.as_mut().unwrap().read_exact(&mut [0; 6]).unwrap();
        // A packet that has been held takes the normal route.
        let rules =
            [format!("priority 100 iif {tun} lookup main"), format!("priority 101 to {address} lookup {table}")];
        let delay = Delay { holder, gateway: Arc::clone(&net.gateway), rules, time };
        let _ = delay.gateway.ip(&["link", "set", &tun, "up"]).ok();
        let _ = delay.gateway.ip(&["route", "add", "default", "dev", &tun, "table", &table]).ok();
        for rule in &delay.rules {
            let _ = delay.change_rule("add", rule).ok();
        }
        delay
    }

    fn change_rule(&self, verb: &str, rule: &str) -> crate::shell::Output {
        let words: Vec<&str> = ["rule", verb].into_iter().chain(rule.split(' ')).collect();
        self.gateway.ip(&words)
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        for rule in self.rules.iter().rev() {
            let _ = self.change_rule("del", rule);
        }
        // `wait` closes its standard input, and the tun device goes with it.
        let _ = self.holder.wait();
    }
}
