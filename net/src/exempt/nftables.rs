//! Exemptions in other programs' nftables chains. With iptables-nft these include ufw's, Docker's and Tailscale's.

use super::FIREWALLD_TABLE;
use crate::core::foreign::{self, Plan};
use crate::error::NetError;
use crate::nft::{self, Family, Reader, TableInfo};

fn foreign_tables(reader: &mut Reader, owner: &str) -> Result<Vec<TableInfo>, NetError> {
    let is_ours = |table: &TableInfo| table.family == Family::Inet && table.name == owner;
    let mut tables = reader.tables()?;
    tables.retain(|table| table.is_editable && !is_ours(table) && !table.name.starts_with(FIREWALLD_TABLE));
    Ok(tables)
}

pub(super) fn ensure(reader: &mut Reader, owner: &str) -> Result<(), NetError> {
    let mut outcome = Ok(());
    for table in foreign_tables(reader, owner)? {
        let chains = reader.chains(&table)?;
        // The table of another Slipway network drops only its own traffic.
        if chains.contains_key("job-to-host") {
            continue;
        }
        for (name, chain) in &chains {
            let plan = foreign::plan(&chains, chain, owner);
            if plan != Plan::default() {
                let edited = nft::edit_foreign(&table, name, owner, &plan).inspect(|()| {
                    let chain = format!("{} {} {name}", table.family.name(), table.name);
                    log::info!(chain:% = chain, added = plan.add.len(), removed = plan.remove.len(); "updated firewall exemptions");
                });
                outcome = outcome.and(edited);
            }
        }
    }
    outcome
}

pub(super) fn remove(reader: &mut Reader, owner: &str) -> Result<(), NetError> {
    for table in foreign_tables(reader, owner)? {
        for (name, chain) in reader.chains(&table)? {
            let ours = chain.rules.iter().filter(|rule| foreign::is_owned(rule, owner));
            let plan = Plan { add: Vec::new(), remove: ours.map(|rule| rule.handle).collect() };
            if !plan.remove.is_empty() {
                nft::edit_foreign(&table, &name, owner, &plan)?;
            }
        }
    }
    Ok(())
}
