//! Our nftables table: its desired contents, and noticing when another program changes it.

use std::collections::BTreeSet;

use crate::core::firewall::{self, Link, Policy};
use crate::error::NetError;
use crate::limits::REPLACE_TRIES;
use crate::nft::{self, Reader};

pub(crate) struct Table {
    reader: Reader,
    policy: Policy,
    links: BTreeSet<Link>,
    /// None until the table has been written and read back without another transaction in between.
    verified: Option<Verified>,
}

#[derive(Clone, Copy)]
struct Verified {
    /// The ruleset's generation, as long as only we commit transactions.
    generation: u32,
    fingerprint: u64,
}

impl Table {
    pub(crate) fn open(policy: Policy, links: BTreeSet<Link>) -> Result<Table, NetError> {
        let mut table = Table { reader: Reader::open()?, policy, links, verified: None };
        table.replace()?;
        Ok(table)
    }

    pub(crate) fn links(&self) -> &BTreeSet<Link> {
        &self.links
    }

    pub(crate) fn set_policy(&mut self, policy: Policy) -> Result<(), NetError> {
        let repaired = self.repair();
        if policy == self.policy {
            return repaired;
        }
        self.policy = policy;
        self.replace()
    }

    pub(crate) fn change_links(&mut self, remove: &[Link], add: &[Link]) -> Result<(), NetError> {
        if remove.is_empty() && add.is_empty() {
            return Ok(());
        }
        let repaired = self.repair();
        for link in remove {
            self.links.remove(link);
        }
        self.links.extend(add);
        let ops = [firewall::remove_links(remove.iter().copied()), firewall::add_links(add.iter().copied())].concat();
        match (repaired.and_then(|()| nft::apply(&self.policy.table, &ops)), &mut self.verified) {
            (Ok(()), Some(verified)) => {
                verified.generation = verified.generation.wrapping_add(1);
                Ok(())
            }
            (Ok(()), None) => self.replace(),
            (Err(_), _) => {
                self.replace()?;
                self.log_collision();
                Ok(())
            }
        }
    }

    /// Write the table again if another program has changed it. Costs one query while the ruleset is unchanged.
    pub(crate) fn repair(&mut self) -> Result<(), NetError> {
        let Some(verified) = self.verified else { return self.replace() };
        let generation = self.reader.generation()?;
        if generation == verified.generation {
            return Ok(());
        }
        let name = self.policy.table.clone();
        let found = match self.reader.fingerprint(&name)? {
            None => "it was removed",
            Some(fingerprint) if fingerprint != verified.fingerprint => "its rules were changed",
            Some(_) if self.reader.links(&name)? != self.links => "its set of links was changed",
            Some(_) => {
                self.verified = Some(Verified { generation, ..verified });
                return Ok(());
            }
        };
        self.verified = None;
        self.replace()?;
        log::warn!(table = name.as_str(), found = found; "restored the nftables table");
        Ok(())
    }

    fn replace(&mut self) -> Result<(), NetError> {
        let mut seen = self.verified.take().map(|verified| verified.generation);
        let ops = firewall::replace(&self.policy, &self.links);
        for _ in 0..REPLACE_TRIES {
            let before = seen.take().map_or_else(|| self.reader.generation(), Ok)?;
            let generation = before.wrapping_add(1);
            nft::apply(&self.policy.table, &ops)?;
            if let Some(fingerprint) = self.reader.fingerprint(&self.policy.table)?
                && self.reader.generation()? == generation
            {
                self.verified = Some(Verified { generation, fingerprint });
                break;
            }
            self.log_collision();
        }
        Ok(())
    }

    /// Another transaction came between a check and our own. Ours has overwritten any damage that it did.
    fn log_collision(&self) {
        log::info!(table = self.policy.table.as_str(); "the ruleset changed during an update of the nftables table");
    }
}
