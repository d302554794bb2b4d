//! TaintNodesByCondition: taints a new node, so that no pod is scheduled there before the node is ready.

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, Operation};
use coffer_types::{Status, Value};

const NOT_READY: &str = "node.kubernetes.io/not-ready";

/// Adds the `node.kubernetes.io/not-ready` taint to every new Node.
pub struct NodeTaint;

#[async_trait]
impl Admit for NodeTaint {
    async fn mutate(
        &self,
        request: &Admission<'_>,
        object: Option<&mut Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let is_new_node = request.operation == Operation::Create && crate::is_core(request, "nodes");
        let Some(node) = object.filter(|_| is_new_node) else { return Ok(()) };

        let not_ready = Value::from([("key", NOT_READY), ("effect", "NoSchedule")]);
        match node.object_at_mut(&["spec"]).entry("taints".to_owned()).or_default() {
            Value::Array(taints) if taints.iter().any(|taint| is_same_taint(taint, &not_ready)) => {}
            Value::Array(taints) => taints.push(not_ready),
            unset => *unset = Value::Array(vec![not_ready]),
        }
        Ok(())
    }
}

fn is_same_taint(left: &Value, right: &Value) -> bool {
    ["key", "effect"].iter().all(|field| left.str_at(&[field]) == right.str_at(&[field]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_auth::ports::Attributes;
    use coffer_auth::testing::block_on;

    #[test]
    fn new_nodes_are_tainted_once() {
        let admit = |operation, resource: &str, mut node: Value| {
            let attributes = Attributes { resource: resource.to_owned(), ..Attributes::default() };
            let forms = coffer_auth::testing::OneForm::default();
            let parts = coffer_auth::testing::ContextParts::default();
            let context = parts.context(&forms);
            let request = Admission {
                attributes: &attributes,
                operation,
                kind: "Node",
                old: None,
                dry_run: false,
                context: &context,
            };
            block_on(NodeTaint.mutate(&request, Some(&mut node), &mut Vec::new())).expect("allowed");
            node
        };
        let tainted = admit(Operation::Create, "nodes", Value::object());
        let taint = Value::from([("key", NOT_READY), ("effect", "NoSchedule")]);
        let mut expected = Value::object();
        expected.set(&["spec", "taints"], Value::Array(vec![taint]));
        assert_eq!(tainted, expected);
        assert_eq!(admit(Operation::Create, "nodes", tainted.clone()), tainted);
        assert_eq!(admit(Operation::Update, "nodes", Value::object()), Value::object());
        assert_eq!(admit(Operation::Create, "pods", Value::object()), Value::object());
    }
}
