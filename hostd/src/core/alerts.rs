//! The decisions about alerts: their text (`message`), their queues (`outbox`), and their formats (`http`, `mail`, `smtp`).

pub(crate) mod http;
pub(crate) mod mail;
pub(crate) mod message;
pub(crate) mod outbox;
pub(crate) mod smtp;

#[cfg(test)]
mod tests;
